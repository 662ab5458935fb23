"""The algorithms, workloads and experiments of HTREE. `algorithms` gives its citation."""
