"""Finds and reads the input files of Spark jobs.

Spark lists and opens the files, so that its file systems and credentials apply. Start with `listing`, which
finds the input, and then read `frames`, which turns it into DataFrames.
"""
