"""Reproduces the paper cited as LESUB: the matchers of Le Subscribe.

`algorithms` has the matchers and gives the full citation; start there, with `fair_predicate`. `workloads`
generates the paper's inputs, and `experiments` tests the paper's claims on them.
"""
