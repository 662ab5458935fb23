"""Experiments and claims of LESUB (cited in `algorithms.lesub`). Start with `experiments`."""
