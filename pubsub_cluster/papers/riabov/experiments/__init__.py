"""Experiments and claims of RIABOV (cited in `papers.riabov.algorithms`). Start with `experiments`."""
