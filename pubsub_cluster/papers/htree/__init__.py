"""Reproduces the paper cited as HTREE: the H-Tree, a hash table over ranges.

`algorithms` has the matchers and gives the full citation; start there, with `h_tree`. `range_workloads`
generates the paper's inputs, and `experiments` tests the paper's claims on them.
"""
