"""Judges whether a cluster works, and whether the events that it receives can match the rules at all.

Start with `status`, which derives the health status (healthy, degraded or unhealthy) from a cluster's
figures. `feeds` looks for faults in users' data, which raise no error but keep rules from matching.
"""
