"""Measures the Kafka bridge."""
