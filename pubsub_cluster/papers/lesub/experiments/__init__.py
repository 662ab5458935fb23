"""Experiments and claims of LESUB (cited in `papers.lesub.algorithms`). Start with `experiments`."""
