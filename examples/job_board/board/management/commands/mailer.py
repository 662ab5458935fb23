"""`manage.py mailer RATE`."""

import signal
import threading
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.core.management import BaseCommand
from django.db import close_old_connections

from board import alerts
from pubsub_cluster import Client


class Command(BaseCommand):
    help = "Send the mails of one rate, until stopped. Several mailers may share a rate."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("rate")

    def handle(self, rate: str, **_: Any) -> None:
        def mail(owner: str, items: list[Any]) -> None:
            close_old_connections()  # as Django does for each request
            alerts.mail(owner, items)

        stop = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: stop.set())
        with Client(settings.PUBSUB_CLUSTER) as client:
            alerts.create_queues(client)
            client.queue_consume(rate, mail, stop=stop)
