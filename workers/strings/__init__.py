"""Evaluates string predicates and attribute comparisons over a batch.

Start with `bits`.
"""
