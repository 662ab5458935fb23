"""Benchmarks of the gateways, and of tenants beside each other."""
