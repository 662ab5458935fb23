"""`manage.py demo`."""

import os
import signal
import subprocess
import sys
import threading
from argparse import ArgumentParser
from contextlib import ExitStack
from typing import Any

from django.conf import settings
from django.core.management import BaseCommand, CommandError, call_command

from pubsub_cluster import Cluster, StartError


class Command(BaseCommand):
    help = "Run the relay, the mailers, the web server and, without PUBSUB_CLUSTER_ENDPOINT, a cluster."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("port", nargs="?", default="8000")

    def handle(self, port: str, **_: Any) -> None:
        stop = threading.Event()
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:  # a closed terminal sends the last
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # as under `nohup`
                signal.signal(number, lambda *_: stop.set())
        os.environ.setdefault("JOB_BOARD_URL", f"http://127.0.0.1:{port.rpartition(':')[2]}")
        settings.DATA.mkdir(parents=True, exist_ok=True)
        call_command("migrate", verbosity=0)
        commands = "relay", "mailer instant", "mailer daily", "mailer weekly", f"runserver --noreload {port}"
        with ExitStack() as running:
            if settings.PUBSUB_CLUSTER:
                try:
                    running.enter_context(Cluster(settings.PUBSUB_CLUSTER, workers=1))
                except StartError as error:
                    in_use = (
                        f"Another demo uses {settings.DATA}. End it, or set JOB_BOARD_DATA to another folder."
                    )
                    raise CommandError(in_use if "in use" in error.condition else str(error)) from None
            processes, env = {}, os.environ | {"JOB_BOARD_IN_DEMO": "1"}
            for command in commands:
                arguments = [sys.executable, sys.argv[0], *command.split()]
                child = subprocess.Popen(arguments, stdin=subprocess.PIPE, env=env, process_group=0)
                processes[command] = running.enter_context(child)
                running.callback(child.wait)  # before its input closes, so that a mailer finishes its mail
                running.callback(child.terminate)
            # If one ends, all do. A service manager then starts them again, with the current credentials.
            while not stop.wait(1):
                if ended := [name for name, one in processes.items() if one.poll() is not None]:
                    raise CommandError(f"`{ended[0]}` has ended.")
