"""Recent traffic, for the `history` and `tail` requests. Start at `recorder`."""
