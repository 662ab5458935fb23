"""The algorithms, workloads and experiments of RR-4089. `algorithms` gives its citation."""
