"""The kernels of `workers.strings.words`.

Reading order: `numbering`, `tokens`, `phrases`, `proximity`.
"""
