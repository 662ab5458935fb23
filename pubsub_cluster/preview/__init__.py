"""Runs a subscription over sampled or given events, so that its author sees the effect before subscribing.

Everything here runs in the caller's process, and a cluster only supplies its sample, so a slow preview does
not delay matching. Start with `run`. `cost` estimates the cost of matching, and `report` presents the result.
"""
