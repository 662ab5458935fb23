"""Finds where a string predicate holds in a text, and cuts excerpts around that. Start at `finders`."""
