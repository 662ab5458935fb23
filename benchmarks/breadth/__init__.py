"""Times every feature through each interface, beside the code that a user would otherwise write.

This covers the many paths that the benchmarks of matching do not take. Start with `meter`, which times one
row of the results. `job_board` has the inputs and baselines, and the other modules each have a group of rows.
"""
