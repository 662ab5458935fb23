"""Reads payloads and log lines into arrays of values.

Start with `batch`, then `scanner`.
"""
