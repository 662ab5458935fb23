"""The client's requests, written once as coroutines for both clients.

Start with `calls`.
"""
