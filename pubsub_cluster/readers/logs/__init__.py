"""Reads security logs as flat events, with the field names that Sigma rules use.

Each tool saves the same log in its own shape, and a rule should match whichever tool was used. Start with
`formats`, which reads the files that are not JSON or CSV. `exports` unwraps the events that other tools
exported.
"""
