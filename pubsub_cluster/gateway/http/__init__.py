"""The HTTP server, and the steps that all routes share: authentication, limits, idempotency and errors.

These steps are kept out of the routes, so that a new route cannot forget them. Start with `middleware`, which
applies them in order. Below it, `server`, `connections` and `parsing` turn bytes into requests; `server` says
why the gateway does not use a library for that.
"""
