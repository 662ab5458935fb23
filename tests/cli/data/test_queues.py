"""The `queue` commands against a real cluster."""

import json
import os
import subprocess
import sys

import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster
from pubsub_cluster.cli.main import cli

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("queue-commands")]
OWNER = "ann\x1b[2J"
HOOK = "http://127.0.0.1:9/hook"  # never called: its queue gets no notification


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False, webhook_allow=["127.0.0.1"]) as started:
        with started.client() as client:
            client.subscribe("n >= 0", owner=OWNER)
        yield started


@pytest.fixture
def client(cluster):
    with cluster.client() as connected:
        yield connected
        connected.queue_delete("q")


@pytest.fixture
def queue(cluster):
    def run(*arguments, text="", exit_code=0):
        done = CliRunner().invoke(cli, ["queue", *arguments, "--data", str(cluster.data_dir)], input=text)
        assert done.exit_code == exit_code, done.output
        assert "\x1b" not in done.output
        return done

    return run


def lines(done):
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_queue_is_created_shown_and_deleted(cluster, client, queue):
    assert "no queues" in queue("list").stderr
    assert "Created the queue q" in queue("put", "q", "--owner", OWNER, "--digest", "60").stdout
    client.publish([{"n": 1}, {"n": 2}])
    assert queue("list").stdout.splitlines()[2].split()[:2] == ["q", "2"]
    assert "2 (0 leased" in queue("show", "q").stdout
    assert lines(queue("show", "q", "--json"))[0]["digest_s"] == 60
    assert (
        "1 (backlog 2, oldest 0:"
        in CliRunner().invoke(cli, ["status", "--data", str(cluster.data_dir)]).stdout
    )
    assert "Updated" in queue("put", "q").stdout and "2 notifications" in queue("resume", "q").stdout
    queue("delete", "q")
    assert lines(queue("delete", "q", "--json", exit_code=1))[0]["error"]["code"] == "unknown_queue"


def test_received_lines_can_be_passed_to_ack(client, queue):
    queue("put", "q")
    client.publish(b'[{\n"n": 1,\r\n"text": "a\\nb"\n}, {"n": 2}]')
    received = queue("receive", "q")
    assert [one["event"] for one in lines(received)] == [{"n": 1, "text": "a\nb"}, {"n": 2}]
    assert "line 3" in queue("ack", "q", "-", text=received.stdout + "{}\n", exit_code=1).stderr
    assert lines(queue("ack", "q", "-", "--json", text=received.stdout)) == [{"settled": 2, "late": 0}]
    assert client.queue_get("q")["backlog"] == 0


def test_receive_with_follow_acknowledges_printed_notifications(client, queue):
    queue("put", "q")
    client.publish([{"n": n} for n in range(5)])
    followed = queue("receive", "q", "--follow", "--ack", "--max", "2", "--wait", "0")
    assert [one["event"]["n"] for one in lines(followed)] == list(range(5))
    assert client.queue_get("q")["backlog"] == 0


@pytest.mark.parametrize("redirection", ["", ">/dev/full", ">&-"])
def test_receive_releases_notifications_after_a_write_error(cluster, client, redirection):
    client.queue_put("q")
    client.publish([{"n": 1}])
    reader, writer = os.pipe()
    os.close(reader)
    command = f'"$0" -m pubsub_cluster.cli queue receive q --ack --follow --data "$1" {redirection}'
    with open(writer, "wb") as closed_pipe:
        done = subprocess.run(
            ["sh", "-c", f"exec {command}", sys.executable, cluster.data_dir],
            stdout=closed_pipe, stderr=subprocess.PIPE, text=True, timeout=60,
        )  # fmt: skip
    assert done.returncode == bool(redirection) and "Traceback" not in done.stderr
    assert [item.attempt for item in client.queue_receive("q", wait_s=10)] == [1]


def test_waiting_notifications_are_listed_skipped_and_discarded(client, queue):
    queue("put", "q")
    client.publish([{"n": n, "text": "\x1b[2J"} for n in range(4)])
    first, second, *_ = (str(one["sequence"]) for one in lines(queue("waiting", "q", "--json")))
    page = queue("waiting", "q", "--owner", OWNER, "--max", "2")
    assert page.stdout.count("ann") == 2 and f"--after {second}" in page.stderr
    assert "No notification" in queue("waiting", "q", "--owner", "ann").stderr
    skipped = queue("skip", "q", first, "999")
    assert "Skipped 1 waiting notification." in skipped.stdout and "1 sequence" in skipped.stderr
    queue("discard", "q", exit_code=2)
    queue("discard", "q", "--all", "--owner", OWNER, exit_code=2)
    assert "Discarded 3 " in queue("discard", "q", "--owner", OWNER, "--owner", "nobody").stdout
    assert lines(queue("discard", "q", "--all", "--json")) == [{"count": 0}]
    assert [one["error"] for one in lines(queue("dead", "q", "--json"))] == ["skipped on request"]


def test_dead_letters_are_listed_replayed_and_purged(client, queue):
    queue("put", "q", "--attempts-max", "1")
    client.publish([{"n": n} for n in range(3)])
    for _ in range(3):
        [item] = lines(queue("receive", "q", "--max", "1"))
        queue("nack", "q", item["receipt"], "--error", "mailbox full")
    first, second, _ = (str(one["sequence"]) for one in lines(queue("dead", "q", "--json")))
    page = queue("dead", "q", "--max", "2")
    assert page.stdout.count("mailbox full") == 2 and f"--after {second}" in page.stderr
    assert queue("dead", "q", "--after", second).stderr == ""
    queue("purge", "q", exit_code=2)
    replayed = queue("replay", "q", first, "999")
    assert "Replayed 1 dead letter" in replayed.stdout and "1 sequence" in replayed.stderr
    assert lines(queue("purge", "q", "--all", "--json")) == [{"count": 2}]
    assert [one["event"] for one in lines(queue("receive", "q"))] == [{"n": 0}]


def test_webhook_secret_is_shown_once_and_header_values_are_hidden(client, queue, tmp_path):
    (tmp_path / "headers").write_text("X-Key: hunter2\n\n")
    hook = ("put", "q", "--owner", "nobody", "--webhook", HOOK, "--webhook-timeout", "3")
    created = queue(*hook, "--header", f"@{tmp_path / 'headers'}", "--header", "X-Team: a:b").output
    assert "whsec_" in created and "X-Key, X-Team" in created and "within 3 s" in created
    assert queue("rotate-secret", "q").stdout.startswith("whsec_")
    shown = queue("show", "q").output + queue(*hook, "--header", "hunter2", exit_code=2).output
    assert "whsec_" not in shown and "hunter2" not in shown + created
    assert (
        "HTTP 400, 422" in queue(*hook, "--dead-letter-status", "400", "--dead-letter-status", "422").output
    )
    assert "--webhook" in queue("put", "plain", "--batch-max", "5", exit_code=1).stderr


def test_put_keeps_omitted_settings_until_they_are_reset(client, queue):
    queue("put", "q", "--owner", "nobody", "--cooldown", "5", "--webhook", HOOK, "--header", "X-Key: a")
    queue("put", "q", "--batch-max", "5", "--webhook-timeout", "3", "--reset", "cooldown")
    stored = client.queue_get("q")
    assert (stored["owners"], stored["cooldown_s"]) == (["nobody"], 0)
    assert [stored["webhook"][name] for name in ("batch_max", "timeout_s", "headers")] == [5, 3, ["X-Key"]]
    queue("put", "q", "--reset", "header", "--reset", "webhook-timeout")
    assert client.queue_get("q")["webhook"] == stored["webhook"] | {"headers": [], "timeout_s": 15}
    queue("put", "q", "--reset", "webhook")
    assert client.queue_get("q")["webhook"] is None
    assert "owner, owner-prefix" in queue("put", "q", "--reset", "data", exit_code=2).stderr
    assert "Either" in queue("put", "q", "--hold", "1", "--reset", "hold", exit_code=2).stderr


@pytest.fixture
def command(cluster):
    def run(*arguments):
        done = CliRunner().invoke(cli, [*arguments, "--data", str(cluster.data_dir)])
        assert done.exit_code == 0, done.output
        return done

    return run


def test_notify_once_is_set_and_shown(client, queue):
    queue("put", "q", "--key", "n", "--notify-once")
    assert client.queue_get("q")["notify_once"] and "once for each key" in queue("show", "q").stdout


def test_the_clock_of_a_queue_is_set_and_shown(client, queue):
    queue("put", "q", "--key", "n", "--order-by", "t", "--hold", "9", "--event-time", "--order-ttl", "3600")
    shown = queue("show", "q").stdout
    assert "t, forgotten after 1:00:00" in shown and "the events' own" in shown


def test_open_alarms_are_listed(client, queue):
    queue("put", "q", "--key", "n", "--hold", "0", "--order-by", "v", "--notify-cleared")
    assert "No alarm is open" in queue("active", "q").stderr
    client.publish({"n": 1, "v": 2})
    client.publish([{"n": 1, "v": 1}, {"n": 2}])
    shown = " ".join(queue("show", "q").stdout.split())
    assert "until the cooldown ends" in shown and "1 late, 1 without order" in shown
    assert {row.split()[-1] for row in queue("active", "q").stdout.splitlines()[2:]} == {"1", "2"}
    assert {one["key"] for one in lines(queue("active", "q", "--json"))} == {1, 2}
    assert "There are more" in queue("active", "q", "--max", "1").stderr
    assert not queue("active", "q", "--owner", "bob").stdout


def test_apply_takes_timers(client, command, tmp_path):
    (tmp_path / "rules.yaml").write_text(
        "- {queue: q, owners: [7], key: room, hold_s: 0, order_by: v, notify_cleared: true}\n"
        "- {id: cold, owner: 7, expr: celsius < 0}\n"
    )
    apply = "apply", str(tmp_path), "--name", "rooms"
    command(*apply)
    assert [client.queue_get("q")[name] for name in ("owners", "hold_s", "order_by")] == [["7"], 0, "v"]
    assert "up to date" in command(*apply).stdout


def test_owner_is_erased_and_scrubbed(client, command):
    client.queue_put("q")
    client.subscribe("gone = 1", owner="eve")
    client.publish([{"gone": 1}])
    assert command("erase", "eve").stdout == "Erased 1 subscription and 1 notification of eve.\n"
    assert lines(command("erase", "eve", "--json"))[0]["subscriptions"] == 0
    assert "Scrubbed" in command("scrub").stdout


def test_new_keys_and_watched_values_are_set_shown_and_reset(client, command, tmp_path):
    shown = command("queue", "put", "q", "--key", "id", "--notify-new", "--watch", "a", "--watch", "b").stdout
    assert "of new keys only" in shown and "a, b" in shown
    shown = command("queue", "put", "q", "--reset", "notify-new", "--reset", "watch", "--notify-once").stdout
    assert "while there is room" in shown and client.queue_get("q")["watch"] is None
    (tmp_path / "rules.yaml").write_text(
        "- {queue: own, key: id, notify_new: true, watch: price}\n- {id: a, expr: price < 9, queue: own}\n"
    )
    command("apply", str(tmp_path), "--name", "s")
    assert [client.queue_get("own")[name] for name in ("notify_new", "watch")] == [True, "price"]
    assert client.describe("a")["queue"] == ["own"]
