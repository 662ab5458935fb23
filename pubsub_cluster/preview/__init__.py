"""Runs a subscription over sampled or given events before it is made.

Start with `run`. Everything here runs in the caller's process; a cluster only supplies its sample.
"""
