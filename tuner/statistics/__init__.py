"""Samples and counts events, to estimate how often each predicate holds.

The builder needs these estimates to file each clause under predicates that few events satisfy. A cluster
keeps a bounded sample of whole events for this. Counters in the kernels would slow the hot loop and describe
only the current layout, and histograms would miss correlations between attributes.

Start with `selectivity`.
"""
