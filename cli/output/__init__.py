"""Tables, progress and metrics.

Start with `render`.
"""
