"""Clusters subscribers into multicast groups.

Start with `groups`.
"""
