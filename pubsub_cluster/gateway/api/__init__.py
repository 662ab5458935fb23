"""The routes of the HTTP API, with one module for each resource.

A route translates a request into calls of the Python client, with the caller's own token, so the coordinator
decides what is allowed. Start with `events`, which publishes. `models`, `queue_models` and `reply_models`
describe the bodies of requests and responses.

To add a route, follow ``GET /v1/sets`` in `sets`:

1. Add a function to a router, and list a new module in `gateway.app`. Make all calls through
   ``caller.client``. The docstring becomes the description in the OpenAPI document.
2. Give the response a named model, and call the route in ``tests/gateway/test_replies.py``.
3. Mark a route that takes a body with `body_needs`, so that the caller's rights are checked before the body
   is read. A route other than ``GET`` must answer 412, and change nothing, if a precondition is false.
4. Run ``make typescript-types``, and add a method to the TypeScript client.
"""
