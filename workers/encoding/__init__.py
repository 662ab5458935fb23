"""Turns event values into a layout's dictionary codes (labels).

Start with `encoder`.
"""
