"""Represents workloads as plain arrays, and generates the workloads that belong to none of the five papers.

Start with `rules`. Its arrays do not depend on the product's encoding, so they can be used to check the
product. `draw` supplies random numbers that are the same on every machine.
"""
