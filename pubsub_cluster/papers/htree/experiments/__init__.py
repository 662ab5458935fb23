"""Experiments and claims of HTREE (cited in `papers.htree.algorithms`). Start with `experiments`."""
