"""Benchmarks of loading and changing rules, and of restarts and maintenance."""
