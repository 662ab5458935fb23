"""Spark jobs that prepare data, compute statistics, build layouts and match events.

Functions take and return DataFrames and use the caller's session. A cluster does not need this package or
pyspark. Start with `match` for tables, `stream` for streams and `source` for a running cluster.
"""
