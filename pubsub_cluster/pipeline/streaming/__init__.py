"""Structured Streaming: arriving files, batch records and the cluster as a data source.

Start with `records`.
"""
