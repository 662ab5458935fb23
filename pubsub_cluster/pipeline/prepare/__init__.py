"""Turns raw files and tables into validated events and subscriptions.

Invalid rows are set aside with their reasons, so that users can correct their data before they match it.
Start with `events`. `subscriptions` is the job for rules, and `demo.flights_job` is a worked example.
"""
