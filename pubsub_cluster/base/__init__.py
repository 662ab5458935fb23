"""The definitions that every layer uses: errors, warnings, limits, tenant names and array types.

This is the lowest layer, and imports from no other package of the project, so any module can use it without
an import cycle. It also has small general tools, such as work budgets, deadlines and caches.
"""
