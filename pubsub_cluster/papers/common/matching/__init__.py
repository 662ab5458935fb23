"""The matching algorithms of five papers, behind one interface.

They serve as baselines, reproduce the papers' figures and can run in a cluster with ``start --engine``. The
default engine does not need them. Each subpackage covers one paper and gives its citation. Start with
`interface`, then `registry`.
"""
