"""Slow, plain evaluators: the oracle for tests, and explanations.

Start with `naive`.
"""
