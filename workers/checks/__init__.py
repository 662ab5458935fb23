"""Confirms the candidate matches of subscriptions that have a check (`language.checks`).

The index cannot decide operators such as ``ANY``, arithmetic and ``WITHIN``. It finds candidates by a simpler
condition that every matching event satisfies, and this package drops the candidates whose full check fails.

Start with `checker`.
"""
