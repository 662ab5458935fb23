"""Executor-side code for matching a table.

Start with `task`, then `engine`.
"""
