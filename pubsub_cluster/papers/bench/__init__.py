"""The code behind the command ``bench``, which measures our engine and baselines on one workload.

Every timed pass is compared with verified matches, so that a wrong answer cannot pass for a fast one. Start
with `workload_report`, which runs the steps. `workloads` names the inputs, and `engines` has the baselines.
"""
