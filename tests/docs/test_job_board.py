"""The job board's own tests pass, and its processes deliver through a mail server that fails."""

import contextlib
import email
import os
import re
import signal
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import httpx
import pytest
from aiosmtpd.controller import Controller

from pubsub_cluster import Cluster
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.proxy import LOOPBACK, free_port

pytestmark = pytest.mark.cluster
SITE = Path(__file__).parents[2] / "examples/job_board"


def test_the_sites_own_tests_pass():
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(command, cwd=SITE, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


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
        for title in email.message_from_bytes(envelope.content).get_payload().splitlines():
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

    def post(self, path="/", **fields):
        token = re.search(r'csrfmiddlewaretoken" value="(\w+)', self._browser.get("/").text)[1]
        assert self._browser.post(path, data={"csrfmiddlewaretoken": token, **fields}).is_redirect

    def save_search(self, user):
        self.post(search="", email=f"{user}@example.com", words="python", rate="instant")


@pytest.fixture
def site(tmp_data_dir):
    with contextlib.ExitStack() as stack:
        yield Site(stack, tmp_data_dir)


def test_one_command_starts_all_and_ctrl_c_ends_all(site):
    with site.mail_server():
        demo = site.manage("demo", site.port)
        wait_until(site.is_up, "the page")
        site.save_search("ann")
        site.post(job="", title="Python developer")
        wait_until(lambda: site.inboxes.titles == {("ann", "Python developer"): 1}, "the mail")
    demo.send_signal(signal.SIGINT)
    assert demo.wait(WAIT_S_MAX) == 0


def test_every_due_mail_arrives_through_an_outage_a_restart_and_a_killed_mailer(site, tmp_data_dir):
    def queue():
        return client.queue_get("instant")

    users, inboxes = ["ann", "bob", "eva"], site.inboxes
    assert site.manage("migrate", "-v0").wait() == 0
    with Cluster(tmp_data_dir / "cluster", workers=1, pin=False) as cluster, cluster.client() as client:
        site.manage("runserver", "--noreload", site.port)
        relay, mailer = site.manage("relay"), site.manage("mailer", "instant")
        wait_until(lambda: site.is_up() and len(client.queue_list()) == 3, "the start")
        for user in ["nobody", *users]:
            site.save_search(user)

        # No mail server runs. A job is closed meanwhile, and another is posted while the cluster is down.
        for title in "Python 1", "Python closed", "Cook":
            site.post(job="", title=title)
        wait_until(lambda: queue()["backlog"] == 8 and queue()["last_error"], "a failed attempt")
        assert "ConnectionRefusedError" in queue()["last_error"]["message"]
        cluster.kill()
        site.post("/jobs/2/close")
        site.post(job="", title="Python 2")
        cluster.start()
        wait_until(lambda: any(one.event["id"] == 4 for one in client.queue_waiting("instant")), "the relay")

        # The server is back, and the mailer dies before it learns that its first mail has arrived.
        inboxes.may_answer.clear()
        with site.mail_server():
            wait_until(lambda: client.queue_resume("instant") and inboxes.titles, "a mail")
            mailer.kill()
            mailer.wait()
            unconfirmed = Counter(inboxes.titles)
            inboxes.may_answer.set()
            mailers = [site.manage("mailer", "instant") for _ in range(2)]
            cluster.stop()  # which ends the dead mailer's lease at once
            cluster.start()
            wait_until(lambda: client.queue_resume("instant")["backlog"] == 0, "all mails")

        due = Counter((user, title) for user in users for title in ("Python 1", "Python 2"))
        assert inboxes.titles == due + unconfirmed and len({user for user, _ in unconfirmed}) == 1
        dead = client.queue_dead_letters("instant")
        assert {one.owner for one in dead} == {"instant/nobody@example.com"} and "550" in dead[0].error
        assert relay.poll() is None
        for one in mailers:
            one.terminate()
        assert {one.wait(WAIT_S_MAX) for one in mailers} <= {0, -signal.SIGTERM}  # one may still be starting
