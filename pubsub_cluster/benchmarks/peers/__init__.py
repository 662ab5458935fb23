"""The comparison with other matchers is in ``benchmarks/peers`` of the repository."""
