"""Reads events from files, archives and pipes.

Start with `log_files`.
"""
