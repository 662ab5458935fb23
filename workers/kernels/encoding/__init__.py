"""Kernels that look up the dictionary code, or *label*, of each value of an event.

Each value is looked up once, so that matching only has to compare integers. Depending on an attribute's
constants, the lookup uses a direct table, a hash table or binary search (`lookup`).

Start with `encode`.
"""
