"""Measures the CPU time of the Spark pipeline, beside joins in Spark SQL and DuckDB.

A join is how a user would match a table without this project. Start with `__main__`. `joins` has the SQL, and
`answers` checks that all ways to match give the same result.
"""
