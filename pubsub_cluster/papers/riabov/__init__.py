"""Reproduces the paper cited as RIABOV: spatial trees and multicast groups.

`algorithms` has the matchers and gives the full citation; start there, with `s_tree`. `stock` generates the
paper's inputs, and `experiments` tests the paper's claims on them.
"""
