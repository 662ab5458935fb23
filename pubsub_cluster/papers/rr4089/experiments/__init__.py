"""Repeats the experiments of RR-4089, to test whether the paper's claims hold for our implementation.

Start with `experiments`, which lists them by name. `claims` states each claim with its pass criterion, and
`papers.rr4089.algorithms` gives the citation.
"""
