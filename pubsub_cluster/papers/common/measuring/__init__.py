"""Timing and recording, for the papers' experiments, ``bench`` and the benchmarks of the repository."""
