"""Creates, validates and removes shared-memory segments, and defines the columns in them.

A segment describes itself by a header and the lengths of its columns, so a reader needs only its name. A
killed process cannot remove its segments, so each name includes the owner, and `lease` lets the next
coordinator tell which segments are abandoned.

Start with `columns`, the one table from which the offsets of all columns are computed.
"""
