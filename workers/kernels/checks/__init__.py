"""Kernels that evaluate checks, to confirm the candidates that the index has found (`workers.checks`).

A check is translated into a small program, which one compiled evaluator interprets, so a new rule needs no
new machine code. `instructions` defines the programs, and `evaluate` runs them.
"""
