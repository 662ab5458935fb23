"""Sends notifications by unicast, by multicast or through a durable outbox.

Start with `dispatcher`.
"""
