"""Judges whether a cluster and its feeds are healthy."""
