"""The representation of workloads, and those that belong to no paper."""
