"""Kernels that match encoded events against a layout, and write the results.

An event visits only the clauses that are filed under its own keys and slots. Those clauses are scattered over
memory, so the work is divided into stages that prefetch what the next stage reads. `visible` then drops
removed and expired rows, and `results` writes the replies.

Start with `match`, which lists the stages.
"""
