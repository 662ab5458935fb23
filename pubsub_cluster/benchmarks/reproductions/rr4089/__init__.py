"""Experiments and claims of RR-4089 (cited in `algorithms.rr4089`). Start with `experiments`."""
