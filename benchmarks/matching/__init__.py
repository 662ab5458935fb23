"""Measures matching by engines and workers: `suite` on a list of workloads, `release` beside a checkout."""
