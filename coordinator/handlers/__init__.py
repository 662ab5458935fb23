"""Request handlers, one module per kind of request.

Start with `publish`.
"""
