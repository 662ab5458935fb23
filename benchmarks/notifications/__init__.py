"""Measures what it costs to deliver matches to listeners, queues, alarms and webhooks.

Start with `fan_out` for live listeners, or with `queues` for stored notifications. `keyed_queues` and
`timed_alarms` show what keys and timers add.
"""
