"""Places clauses in the chosen tables and writes the layout's arrays.

Start with `pack`.
"""
