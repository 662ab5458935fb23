"""The process that owns the catalogue, serves clients and schedules the workers.

Start with `server`.
"""
