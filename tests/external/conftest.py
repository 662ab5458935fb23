"""The servers and the browser that external tests share."""

from tests.external.browser import browser
from tests.external.kafka_broker import kafka
from tests.external.s3_server import s3

__all__ = ["browser", "kafka", "s3"]
