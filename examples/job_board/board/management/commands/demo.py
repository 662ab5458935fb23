"""`manage.py demo`."""

import signal
import subprocess
import sys
from argparse import ArgumentParser
from contextlib import ExitStack
from typing import Any

from django.conf import settings
from django.core.management import BaseCommand, call_command

from pubsub_cluster import Cluster


class Command(BaseCommand):
    help = "Run a cluster, the relay, the mailers and the web server, until Ctrl-C."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("port", nargs="?", default="8000")

    def handle(self, port: str, **_: Any) -> None:
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        settings.DATA.mkdir(parents=True, exist_ok=True)
        call_command("migrate", verbosity=0)
        with Cluster(settings.PUBSUB_CLUSTER, workers=1), ExitStack() as running:
            for command in "relay", "mailer instant", "mailer daily", "mailer weekly":
                arguments = [sys.executable, sys.argv[0], *command.split()]
                process = running.enter_context(subprocess.Popen(arguments, process_group=0))
                running.callback(process.terminate)
            call_command("runserver", port, use_reloader=False)
