"""The servers that integration tests share."""

from tests.external.kafka_broker import kafka

__all__ = ["kafka"]
