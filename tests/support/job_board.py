"""Runs the job board's processes, with a mail server."""

import contextlib
import email
import os
import re
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import httpx
from aiosmtpd.controller import Controller

from tests.support.clusters import WAIT_S_MAX
from tests.support.proxy import LOOPBACK, free_port

SITE = Path(__file__).parents[2] / "examples/job_board"


class Inboxes:
    """An SMTP server's handler. It refuses one address and each QUIT, and can keep a sender waiting."""

    def __init__(self):
        self.titles, self.refused_count = Counter(), 0
        self.may_answer = threading.Event()
        self.may_answer.set()

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("nobody"):
            self.refused_count += 1
            return "550 5.1.1 no such mailbox"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        [address] = envelope.rcpt_tos
        for title in email.message_from_bytes(envelope.content).get_payload().splitlines()[::3]:
            self.titles[address.partition("@")[0], title] += 1
        self.may_answer.wait(WAIT_S_MAX)
        return "250 OK"

    async def handle_QUIT(self, server, session, envelope):
        return "421 closing"


class Site:
    """The site's processes, a browser and a mail server."""

    def __init__(self, stack, folder):
        self._stack, self._smtp_port, self.port = stack, free_port(), str(free_port())
        self._env = os.environ | {"JOB_BOARD_DATA": str(folder), "JOB_BOARD_SMTP_PORT": str(self._smtp_port)}
        self._browser = stack.enter_context(
            httpx.Client(base_url=f"http://{LOOPBACK}:{self.port}", trust_env=False)
        )
        self.inboxes = Inboxes()

    def manage(self, *arguments):
        process = subprocess.Popen([sys.executable, SITE / "manage.py", *arguments], env=self._env)
        self._stack.enter_context(process)
        self._stack.callback(process.terminate)
        return process

    @contextlib.contextmanager
    def mail_server(self):
        server = Controller(self.inboxes, hostname=LOOPBACK, port=self._smtp_port, ready_timeout=WAIT_S_MAX)
        server.start()
        try:
            yield
        finally:
            self.inboxes.may_answer.set()
            server.stop()

    def is_up(self):
        with contextlib.suppress(httpx.TransportError):
            return self._browser.get("/").is_success

    def post(self, path, **fields):
        token = re.search(r'csrfmiddlewaretoken" value="(\w+)', self._browser.get("/jobs/new").text)[1]
        assert self._browser.post(path, data={"csrfmiddlewaretoken": token, **fields}).is_redirect

    def save_search(self, user):
        self.post("/searches/new", email=f"{user}@example.com", words="python", rate="instant")
