"""Measures batch jobs and streams on Spark.

Start with `pipeline`. It compares a job with standalone engines on the same batches (`bare_engines`), which
shows the overhead of Spark. `streams` measures edits and keys, and `costs` compares the pipeline with SQL
joins.
"""
