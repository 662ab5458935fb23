"""The web console. The files in ``static`` are served without authentication."""
