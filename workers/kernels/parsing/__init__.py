"""Kernels that read JSON and MessagePack without making Python objects.

One pass validates a document and extracts the values of the attributes that are wanted. An event that is
malformed or unusual is left to the plain decoder in Python, which also words the error message.

Start with `scan`.
"""
