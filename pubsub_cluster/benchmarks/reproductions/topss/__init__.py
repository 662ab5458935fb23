"""Experiments and claims of TOPSS (cited in `algorithms.topss`). Start with `experiments`."""
