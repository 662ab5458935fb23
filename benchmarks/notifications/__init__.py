"""Measures what it costs to deliver matches to live listeners. Start with `fan_out`."""
