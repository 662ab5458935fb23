"""Implements the matching algorithms of five research papers, and reproduces their experiments.

The algorithms serve as baselines, and can run in a cluster with ``start --engine``. The default engine does
not need them. Each paper has a package with its algorithms, workloads and experiments: `rr4089`, `topss`,
`lesub`, `riabov` and `htree`. `common` has what they share, and `bench` compares the product with baselines.

Start with `common.matching.interface`. `matchers` lists all algorithms, and `figures` all experiments.
"""
