"""Reproduces the paper cited as RR-4089: matching by clusters of subscriptions.

`algorithms` has the matchers and gives the full citation; start there, with `two_phase`. `workloads`
generates the paper's inputs, and `experiments` tests the paper's claims on them.
"""
