"""The web console, in which people look at a cluster, edit rules and try events in a browser.

Start with ``static/main.js`` for the page, and with `routes` for the requests that the page makes. The files
in ``static`` are served without authentication.
"""
