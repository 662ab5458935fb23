"""Assigns batches to workers; pure state machines without sockets or clocks.

Start with `scheduler`.
"""
