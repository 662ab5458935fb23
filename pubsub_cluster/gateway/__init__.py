"""Access to a cluster from other systems, built on the public client.

For HTTP, start with `app`: `http` has what every request passes through, `api` the routes and `console` the
web pages. They need the extra ``http``; this module, `login_links`, `prometheus` and `webhooks` do not.
"""
