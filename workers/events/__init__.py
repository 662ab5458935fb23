"""Reads payloads and log lines into arrays of values, which the encoder takes.

Making a Python object of each value would be slow. So a kernel scans JSON and MessagePack, and extracts only
the attributes that the rules or the schema use. Unusual values and events are left to Python, which gives the
same answers.

Start with `batch`, then read `scanner`.
"""
