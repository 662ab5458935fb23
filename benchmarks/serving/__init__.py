"""Measures the HTTP gateway, the console and the Kafka bridge, and what clients cost each other.

Start with `http_gateway`, which compares HTTP with the native client. `isolation` and `bystander` measure how
far one client's or tenant's expensive work delays the others.
"""
