"""The loss of a host, recovered with the commands of `docs/operations/backup.md`.

Listings go from Kafka to a mailer's digests, and the readings of doors to a webhook. The mailer and the
webhook's target outlive the host. Ann leaves after the backup, and Cat arrives.
"""

import contextlib
import http.server
import json
import re
import shutil
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
from confluent_kafka import Consumer, TopicPartition

from pubsub_cluster import Client, PubSubError
from tests.external.kafka_broker import WAIT_S, running_broker
from tests.support.clusters import wait_until
from tests.support.operator_shell import ARCHIVE_SCRIPT, ROOT, environment, shell

pytestmark = [pytest.mark.external, pytest.mark.cluster]
MANUAL = (ROOT / "docs/operations/backup.md").read_text()
DUE_S = 25  # of digests and held alarms: enough to take a backup and send the next events


def commands_under(heading):
    section = MANUAL.partition(f"# {heading}\n")[2].partition("\n#")[0]
    return [block.strip() for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


UNPACK, START, REPEAT_CHANGES, BRIDGE, RESUME = commands_under("When the host is lost")
[REHEARSE] = commands_under("Rehearsing a recovery")


class Site:
    """The operator's side. `sent` has each message that has reached a person."""

    def __init__(self, kafka, folder, data_dir):
        self.kafka, self.folder, self.data_dir = kafka, folder, data_dir
        self.sent, self._event_count = [], 0
        (folder / "rules").mkdir()
        (folder / "cluster.toml").write_text(
            'shards = 1\nreplicas = 1\npin = false\nwebhook_allow = ["127.0.0.1"]\n'
        )

    def run(self, commands, **options):
        return shell(commands, self.folder, self.data_dir, BROKERS=self.kafka.servers, **options)

    def write_rules(self, **by_owner):
        lines = [json.dumps({"id": owner, "owner": owner, "expr": expr}) for owner, expr in by_owner.items()]
        (self.folder / "rules/rules.ndjson").write_text("\n".join(lines))

    def produce(self, *events):
        self.kafka.produce(
            "listings", [json.dumps({**one, "n": n}) for n, one in enumerate(events, self._event_count)]
        )
        self._event_count += len(events)

    def has_no_lag(self):
        settings = {"bootstrap.servers": self.kafka.servers, "group.id": "pubsub-cluster.alerts"}
        with contextlib.closing(Consumer(settings)) as consumer:
            return consumer.committed([TopicPartition("listings", 0)], WAIT_S)[0].offset == self._event_count

    def wait_for(self, *messages):
        wait_until(lambda: set(messages) <= set(self.sent), f"{messages} are sent", WAIT_S)

    @contextlib.contextmanager
    def bridge(self):
        env = environment(self.folder, self.data_dir, BROKERS=self.kafka.servers)
        log = self.folder / "bridge.log"
        with (
            log.open("w") as file,
            subprocess.Popen(["sh", "-c", f"exec {BRIDGE}"], env=env, stderr=file) as process,
        ):
            try:
                yield log
            finally:
                process.terminate()

    @contextlib.contextmanager
    def webhook(self):
        sent = self.sent

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["content-length"])))
                sent.append((body["state"], body["event"]["door"]))
                self.send_response(204)
                self.end_headers()

        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield {"url": f"http://127.0.0.1:{server.server_port}/"}
            finally:
                server.shutdown()

    @contextlib.contextmanager
    def mailer(self):
        def mail():
            with Client(self.data_dir) as client:
                while not ended.wait(0.05):
                    with contextlib.suppress(PubSubError):  # the host is away
                        if items := client.queue_receive("mail", wait_s=1):
                            self.sent.extend((one.owner, one.event["id"]) for one in items)
                            client.queue_ack("mail", items)

        ended = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            mailing = thread.submit(mail)
            try:
                yield
            finally:
                ended.set()
                mailing.result()


@pytest.fixture
def kafka(tmp_path_factory):
    """A broker of its own, since other tests use the manual's topic too."""
    with running_broker(tmp_path_factory.mktemp("kafka")) as broker:
        yield broker


@pytest.fixture
def site(kafka, tmp_path, tmp_data_dir):
    site = Site(kafka, tmp_path, tmp_data_dir)
    site.run("pubsub-cluster start --config cluster.toml --detach")
    yield site
    site.run("pubsub-cluster stop", status=None)


def listing(name, status="live"):
    return {"id": name, "status": status}


def door(name, is_open=True):
    return {"door": name, "open": is_open}


def define_queues(client, webhook, due_s):
    client.queue_put("mail", owners=["ann", "bob", "cat"], key="id", notify_once=True, digest_s=due_s)
    client.queue_put(
        "doors", owners=["duty"], key="door", order_by="n", hold_s=due_s, notify_cleared=True, webhook=webhook
    )


def wait_until_drained(client):
    wait_until(
        lambda: not any(client.queue_get(name)["backlog"] for name in ("mail", "doors")),
        "empty queues",
        WAIT_S,
    )


def lose_host(client, data_dir):
    coordinator = psutil.Process(client.status()["pid"])
    processes = [coordinator, *coordinator.children(recursive=True)]
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
    psutil.wait_procs(processes, timeout=5)
    shutil.rmtree(data_dir)


def test_the_manuals_recovery_misses_nothing_and_repeats_only_what_followed_the_backup(site):
    rules = {"bob": "status = 'live'", "duty": "open = true"}
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(Client(site.data_dir, timeout_s=WAIT_S))
        webhook = stack.enter_context(site.webhook())
        define_queues(client, webhook, 0.1)
        site.write_rules(**rules, ann="status = 'live'")
        site.run(
            "pubsub-cluster apply rules --name shop; pubsub-cluster account add contractor --role publisher"
        )
        stack.enter_context(site.mailer())

        site.produce(listing("early"), door("early"))
        with site.bridge():
            site.wait_for(("ann", "early"), ("bob", "early"), ("matched", "early"))
            site.produce(door("early", False))
            site.wait_for(("cleared", "early"))
            wait_until_drained(client)
            define_queues(client, webhook, DUE_S)
            site.produce(door("shut in time"), door("left open"), listing("waiting"), listing("sold"))
            wait_until(lambda: client.queue_get("mail")["backlog"] == 4, "two digests of two listings")
        site.produce(listing("lagging"))  # older than the backup, but not in it
        site.run(f"'{ARCHIVE_SCRIPT}' archives full")
        [archive] = map(str, site.folder.glob("archives/*/*.tar.gz"))
        assert len(site.sent) == 4
        site.sent.clear()

        client.erase_owner("ann")
        site.produce(door("shut in time", False), listing("sold", "sold"))
        may_repeat = [("bob", "waiting"), ("bob", "lagging"), ("matched", "left open")]
        with site.bridge():  # its end is step 1
            site.write_rules(**rules, cat="status = 'auction'")
            site.run(REPEAT_CHANGES)
            site.wait_for(*may_repeat)
            wait_until_drained(client)
            site.run(REHEARSE, ARCHIVE=archive)  # the copy's timers are due by now
            site.produce(door("unsent"), listing("unsent"), listing("for cat", "auction"))
            wait_until(site.has_no_lag, "the bridge has no lag", WAIT_S)
            lose_host(client, site.data_dir)
        assert Counter(site.sent) == Counter(may_repeat)
        site.sent.clear()
        site.produce(listing("during the outage"))

        site.run(UNPACK, ARCHIVE=archive)
        assert "starting from a backup of" in site.run(START)
        site.run(REPEAT_CHANGES)
        with site.bridge() as log:
            wait_until(lambda: "caught up" in log.read_text(), "the bridge has caught up", WAIT_S)
            assert not site.sent
            site.run(RESUME)
            site.produce(listing("last"), door("last"))
            site.wait_for(("bob", "last"), ("matched", "last"))
            wait_until_drained(client)

    new = [("bob", "unsent"), ("cat", "for cat"), ("bob", "during the outage"), ("bob", "last")]
    assert Counter(site.sent) == Counter([*may_repeat, *new, ("matched", "unsent"), ("matched", "last")])
