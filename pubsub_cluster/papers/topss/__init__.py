"""The algorithms, workloads and experiments of TOPSS. `algorithms` gives its citation."""
