"""The command ``bench``: one workload, matched by our engine and by baselines."""
