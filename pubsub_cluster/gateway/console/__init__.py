"""The web console. Start at ``static/main.js`` for the page and at `routes` for its requests.

The files in ``static`` are served without authentication.
"""
