"""Security logs as flat events, with the field names that Sigma rules use.

`formats` reads the files that are not JSON or CSV. `exports` unwraps the events that other tools exported.
"""
