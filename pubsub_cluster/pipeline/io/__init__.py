"""Reads and writes the pipeline's files.

Start with `listing`, which finds the input, and `frames`, which turns it into DataFrames.
"""
