"""The algorithms, workloads and experiments of RIABOV. `algorithms` gives its citation."""
