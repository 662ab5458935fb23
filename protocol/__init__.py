"""What clients and the coordinator exchange, and where they find each other.

Start with `messages`.
"""
