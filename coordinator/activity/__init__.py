"""Keeps statistics of recent traffic, so that operators can see what the cluster is doing.

Publishers should not wait for this bookkeeping. Batches are therefore counted and sampled many at a time,
after their replies have been sent. Start with `ledger`.
"""
