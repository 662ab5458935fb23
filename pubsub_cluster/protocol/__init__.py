"""The wire protocol between clients and the coordinator: messages, batch formats and socket paths.

Start with `messages`.
"""
