"""The web console, in which people look at a cluster, edit rules and try events in a browser.

Start with ``static/main.js`` for the page, and with `routes` for the requests that the page makes. The files
in ``static`` are served without authentication.

These files are ES modules without a build step, so edit them and reload the page. Format them with ``prettier
--print-width 110``. ``make test-console`` runs the browser tests, and a new view needs an entry in
``tests/external/console/test_history.py``.
"""
