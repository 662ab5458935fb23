"""The servers that integration tests share."""

from tests.external.kafka_broker import kafka
from tests.external.s3_server import s3

__all__ = ["kafka", "s3"]
