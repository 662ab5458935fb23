"""What the commands ``bench``, ``demo`` and ``reproduce`` need: workloads, baselines and timing.

`workload_report` implements ``bench``, `flights` has the demo's data, and `reproductions` has the papers'
experiments. All other benchmarks are in the repository's top-level ``benchmarks`` folder.
"""
