"""Benchmarks of listeners, queues, alarms and webhooks."""
