"""What an executor does to match a table.

Start with `task`, then `engine`.
"""
