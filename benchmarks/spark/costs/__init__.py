"""The CPU time of the Spark pipeline, beside joins in Spark SQL and DuckDB. Start with `__main__`."""
