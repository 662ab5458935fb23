"""Repeats the experiments of TOPSS, to test whether the paper's claims hold for our implementation.

Start with `experiments`, which lists them by name. `claims` states each claim with its pass criterion, and
`papers.topss.algorithms` gives the citation.
"""
