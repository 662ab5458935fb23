"""Decides who may do what: accounts, roles, tenants and quotas.

Every request is checked against the current accounts before it reaches its handler, so revoking an account
also ends the rights of its open connections. Quotas limit each tenant's use of the cluster that all tenants
share.

Start with `rules`, which defines the rules that say who may send a request, and then read `control`, which
applies them. Each request names its rule in `coordinator.requests`.
"""
