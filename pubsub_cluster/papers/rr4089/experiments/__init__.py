"""Experiments and claims of RR-4089 (cited in `papers.rr4089.algorithms`). Start with `experiments`."""
