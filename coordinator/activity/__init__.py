"""Statistics of recent traffic, kept off the request path. Start at `ledger`."""
