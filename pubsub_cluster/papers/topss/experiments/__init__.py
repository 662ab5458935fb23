"""Experiments and claims of TOPSS (cited in `papers.topss.algorithms`). Start with `experiments`."""
