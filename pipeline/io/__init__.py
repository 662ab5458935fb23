"""Reads and writes the pipeline's files.

Start with `parquet_files`.
"""
