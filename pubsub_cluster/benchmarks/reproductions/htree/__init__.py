"""Experiments and claims of HTREE (cited in `algorithms.htree`). Start with `experiments`."""
