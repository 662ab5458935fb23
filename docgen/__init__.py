"""Generates the manual's reference pages from the code, so that they cannot drift away from it.

``make docs`` runs the generators, and ``make style`` fails if a page is stale. Start with `page`, which
they share, and then read `commands`. This package is not in the wheel.
"""
