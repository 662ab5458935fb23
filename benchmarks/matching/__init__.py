"""Measures the speed and memory of matching: kernels, engines, workers and single features of the language.

Start with `kernel`, a quick run of one workload for use during development. `suite` records the results for a
list of workloads.
"""
