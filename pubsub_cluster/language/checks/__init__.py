"""Checks: the part of a subscription that the index cannot decide.

`compiler.split` divides an expression into a necessary condition and a check, `storage` attaches the check to
the normal form, and `workers.checks` evaluates it on the index's candidates. See `docs/internals/checks.md`.
"""
