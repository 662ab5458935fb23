"""The algorithms, workloads and experiments of LESUB. `algorithms` gives its citation."""
