"""Benchmarks of matching: kernels, engines, workers and single features of the language."""
