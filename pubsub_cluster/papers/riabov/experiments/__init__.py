"""Repeats the experiments of RIABOV, to test whether the paper's claims hold for our implementation.

Start with `experiments`, which lists them by name. `claims` states each claim with its pass criterion, and
`papers.riabov.algorithms` gives the citation.
"""
