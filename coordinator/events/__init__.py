"""Published batches, from acceptance to reply.

Start with `batches`.
"""
