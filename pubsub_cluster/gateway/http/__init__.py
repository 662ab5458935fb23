"""What all routes share: authentication, limits, idempotency and errors. Start with `middleware`."""
