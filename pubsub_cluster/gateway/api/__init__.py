"""The routes of the HTTP API, with one module for each resource.

A route translates a request into calls of the Python client, with the caller's own token, so the coordinator
decides what is allowed. Start with `events`, which publishes. `models`, `queue_models` and `reply_models`
describe the bodies of requests and responses.
"""
