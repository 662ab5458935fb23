"""Repeats the experiments of HTREE, to test whether the paper's claims hold for our implementation.

Start with `experiments`, which lists them by name. `claims` states each claim with its pass criterion, and
`papers.htree.algorithms` gives the citation.
"""
