"""Benchmarks of jobs and streams on Spark."""
