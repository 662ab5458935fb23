"""The routes of the HTTP API, one module per resource. `models` has their bodies."""
