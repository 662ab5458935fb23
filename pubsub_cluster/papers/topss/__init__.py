"""Reproduces the paper cited as TOPSS: matching by counting predicates.

`algorithms` has the matchers and gives the full citation; start there, with `counting`. `workloads` generates
the paper's inputs, and `experiments` tests the paper's claims on them.
"""
