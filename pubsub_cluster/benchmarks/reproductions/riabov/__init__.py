"""Experiments and claims of RIABOV (cited in `algorithms.riabov`). Start with `experiments`."""
