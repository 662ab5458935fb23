"""The code that the papers' packages share, so that their algorithms are compared on equal terms.

Start with `matching.interface`, which every matcher implements. `workloads` represents rules and events,
`measuring` times and records runs, and `experiments` defines the result of an experiment.
"""
