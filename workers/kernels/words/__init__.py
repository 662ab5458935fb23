"""The kernels of `workers.words`.

Reading order: `numbering`, `tokens`, `phrases`, `proximity`.
"""
