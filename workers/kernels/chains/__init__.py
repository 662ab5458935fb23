"""Kernels that find how the matches of a key change from event to event; see `workers.chains`."""
