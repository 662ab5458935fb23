"""The job board's own tests pass, and its processes deliver through a mail server that fails."""

import contextlib
import signal
import subprocess
import sys
from collections import Counter

import psutil
import pytest

from pubsub_cluster import Cluster
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.job_board import SITE, Site

pytestmark = pytest.mark.cluster


def test_the_sites_own_tests_pass():
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(command, cwd=SITE, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture
def site(tmp_data_dir):
    with contextlib.ExitStack() as stack:
        yield Site(stack, tmp_data_dir)


def test_one_command_starts_all_and_a_closed_terminal_ends_all(site):
    with site.mail_server():
        demo = site.manage("demo", site.port)
        wait_until(site.is_up, "the page")
        site.save_search("ann")
        site.post("/jobs/new", title="Python developer")
        wait_until(lambda: site.inboxes.titles == {("ann", "Python developer"): 1}, "the mail")
    started = psutil.Process(demo.pid).children()
    for _ in "the shell", "the kernel":
        demo.send_signal(signal.SIGHUP)
    assert demo.wait(WAIT_S_MAX) == 0
    assert len(started) >= 6 and not psutil.wait_procs(started, WAIT_S_MAX)[1]


def test_a_second_demo_is_refused_and_no_process_outlives_a_killed_one(site, capfd):
    demo = site.manage("demo", site.port)
    wait_until(site.is_up, "the page")
    assert site.manage("demo", site.port).wait(WAIT_S_MAX) == 1
    errors = capfd.readouterr().err
    assert "Another demo uses" in errors and "Traceback" not in errors and "--data" not in errors
    started = psutil.Process(demo.pid).children(recursive=True)
    demo.kill()
    wait_until(lambda: not any(map(_runs, started)), "the end of all processes")
    site.manage("demo", site.port)
    wait_until(site.is_up, "the page of the next demo")


def _runs(process):
    with contextlib.suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE


def test_every_due_mail_arrives_through_an_outage_a_restart_and_a_killed_mailer(site, tmp_data_dir, capfd):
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
            site.post("/jobs/new", title=title)
        wait_until(lambda: queue()["backlog"] == 8 and queue()["last_error"], "a failed attempt")
        assert "ConnectionRefusedError" in queue()["last_error"]["message"]
        cluster.kill()
        site.post("/jobs/2/close")
        site.post("/jobs/new", title="Python 2")
        cluster.start()
        wait_until(lambda: any(one.event["job"] == 4 for one in client.queue_waiting("instant")), "the relay")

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
        assert {one.owner for one in dead} == {"nobody@example.com"} and "550" in dead[0].error
        assert relay.poll() is None and "IntegrityError" not in capfd.readouterr().err
        for one in mailers:
            one.terminate()
        assert {one.wait(WAIT_S_MAX) for one in mailers} <= {0, -signal.SIGTERM}  # one may still be starting
