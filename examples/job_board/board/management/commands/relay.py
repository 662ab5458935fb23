"""`manage.py relay`."""

import logging
import time
from typing import Any

from django import db
from django.conf import settings
from django.core.management import BaseCommand

from board import alerts
from pubsub_cluster import Client, ClusterError


class Command(BaseCommand):
    help = "Tell the cluster of changed jobs and searches, every second. Run only one."

    def handle(self, **_: Any) -> None:
        with Client(settings.PUBSUB_CLUSTER) as client:
            alerts.create_queues(client)
            while True:
                try:
                    alerts.relay(client)
                except (ClusterError, db.Error) as error:
                    logging.warning("The relay tries again: %s", error)
                    db.close_old_connections()  # a broken one would fail for ever
                time.sleep(1)
