"""Times and records runs, for the papers' experiments, ``bench`` and the benchmarks of the repository.

All of them use one clock and one format of results, so that their figures can be compared. Start with
`runner`, which shows how a benchmark is written. `clock` defines what is measured, and `record` stores it.
"""
