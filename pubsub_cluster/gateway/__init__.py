"""Connects a cluster to other systems: HTTP clients, browsers, Prometheus, webhooks and Kafka.

This code runs outside the coordinator and reaches it as a client, so slow peers do not hold up the
coordinator's loop. For HTTP, start with `app`. The package `http` has the steps that every request passes
through, `api` has the routes, and `console` has the web pages. `webhooks` posts notifications to users'
servers, and `kafka` matches the records of Kafka topics.

The HTTP server needs the extra ``http``. This module, `login_links`, `prometheus` and `webhooks` do not.
"""
