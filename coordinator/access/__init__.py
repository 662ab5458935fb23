"""Accounts, roles, tenants and quotas.

Start with `rules`, the table of who may send which request, and `control`, which applies it.
"""
