"""Faults of the environment: a full disk, full shared memory, a truncated store, a clock that steps.

Each is a clear error, nothing acknowledged is lost, and the cluster recovers when the cause is gone. Small
file systems need the right to mount; where that is missing these tests are skipped.
"""

import ast
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import CallerError, PubSubError, StoreError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE, ChangeLog
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change
from pubsub_cluster.storage.watermarks import MARKS_FILE, Watermarks
from tests.support.clusters import wait_until
from tests.support.small_disks import DISK_SIZE_BYTES, fill, items

PACKAGE = Path(__file__).parents[2] / "pubsub_cluster"
HERE = Path(__file__).parent


def matched(client: Client, count: int) -> set[int]:
    """Return the numbers of the subscriptions that match."""
    found = client.publish([{"x": i, "item": "tea"} for i in range(count)], ids=True)
    return {int(name[1:]) for name in found.ids or []}


@pytest.mark.cluster
def test_full_disk_refuses_only_changes(small_disk: Path) -> None:
    with Cluster(small_disk / "data") as cluster, cluster.client(timeout_s=200.0) as client:
        assert not any(isinstance(r, PubSubError) for r in client.subscribe_many(items(0, 100)))
        filler = fill(small_disk)
        refused = client.subscribe_many(items(100, 4_000), strict=False)
        assert all(isinstance(r, PubSubError) for r in refused[-1_000:]), "the disk is full"
        good = {100 + i for i, r in enumerate(refused) if not isinstance(r, PubSubError)} | set(range(100))
        for error in refused:
            if isinstance(error, PubSubError):
                assert isinstance(error, StoreError) and "full" in str(error) and error.remedy
        with pytest.raises(StoreError):
            client.update("n1", f'x = 1 AND item != "{"v" * 60_000}"')
        assert matched(client, 4_100) == good, "what was refused is not seen, what was acknowledged is"
        filler.unlink()
        assert not isinstance(client.subscribe_many(items(5_000, 1))[0], PubSubError)
        good.add(5_000)
        cluster.kill()
        cluster.start()
        assert matched(client, 5_001) == good
        cluster.kill()
        filler = fill(small_disk)
        cluster.start()
        assert matched(client, 5_001) == good
        assert client.status()["durable"]["write_error"] == "the change log could not be written"
        filler.unlink()
        wait_until(lambda: client.status()["durable"]["write_error"] is None, "the error clears")


@pytest.mark.cluster
@pytest.mark.parametrize(("way", "size_bytes"), [("acknowledge", 30_000), ("forget", 3_000)])
def test_a_volume_that_the_outbox_filled_can_be_freed(small_disk: Path, way: str, size_bytes: int) -> None:
    events = [{"x": 1, "text": "y" * size_bytes}]
    with Cluster(small_disk / "data", pin=False) as cluster, cluster.client(timeout_s=200.0) as client:
        client.subscribe("x = 1", owner="ann")
        client.listen("ann", durable="a").close()
        with pytest.raises(StoreError, match="full"):
            for _ in range(10_000):
                client.publish(events)
        fill(small_disk)
        cluster.stop()
        fill(small_disk, "more")
        cluster.start()
        fill(small_disk, "the rest")
        status = client.status()["durable_receivers"]
        assert status["write_error"] and status["waiting"] > 20
        assert client.describe_many([next(iter(client.subscriptions())).id], expressions=True)[0]["expr"]
        if way == "forget":
            assert client.forget("ann", "a")
        else:
            with client.listen("ann", durable="a", timeout_s=60.0) as inbox:
                assert not any(next(inbox).dropped for _ in range(status["waiting"]))
        # The errors can clear sooner: after a start, room for the smallest write is enough for that.
        wait_until(lambda: shutil.disk_usage(small_disk).free > DISK_SIZE_BYTES // 4, "the space is returned")
        for part in ("durable_receivers", "durable"):
            wait_until(lambda part=part: client.status()[part]["write_error"] is None, "the error clears")
        client.subscribe("x = 1", owner="ann")
        assert client.publish(events).match_count == 2


@pytest.mark.cluster
def test_full_disk_refuses_only_batches_for_durable_receivers(small_disk: Path) -> None:
    event = {"x": 1, "text": "y" * 60_000}
    with Cluster(small_disk / "data") as cluster, cluster.client() as client:
        client.subscribe("x = 1", owner="ann")
        client.listen("ann", durable="a").close()
        filler = fill(small_disk)
        good: list[str] = []
        with pytest.raises(StoreError, match="full"):
            for number in range(100):
                client.publish([event], batch_id=f"b{number}")
                good.append(f"b{number}")
        refused = f"b{len(good)}"
        assert client.publish([{**event, "x": 2}]).match_count == 0, "nothing is delivered or queued"
        filler.unlink()
        assert client.publish([event], batch_id=refused).match_count == 1
        cluster.kill()
        cluster.start()
        with client.listen("ann", durable="a", timeout_s=60.0) as inbox:
            received = [next(inbox) for _ in [*good, refused]]
            inbox.timeout_s = 0.3
            result = [(notification.batch_id, notification.dropped) for notification in [*received, *inbox]]
        assert result == [(batch_id, 0) for batch_id in [*good, refused]]


@pytest.mark.cluster
def test_a_full_disk_refuses_an_extension_of_the_schema_as_a_whole(small_disk: Path) -> None:
    """The sender gets an error, no event is read by the unstored schema, and a retry succeeds."""
    values = [f"{number:05d}{'v' * 95}" for number in range(500)]  # stored again with each extension
    given = Schema.from_json(
        {
            "domains": [{"name": "wide", "domain": "enumerated", "values": values}],
            "attributes": [{"name": "x", "domain": "float"}],
            "types": [{"name": "item", "attributes": [{"name": "x"}]}],
        }
    )
    data = small_disk / "data"
    with Cluster(data, schema=given) as cluster, cluster.client() as client:
        client.subscribe("x = 1", id="one")
        filler = fill(small_disk)
        with pytest.raises(StoreError, match="could not be written") as refused:
            for number in range(100):
                before = client.schema_show()
                client.schema_add_attribute(f"y{number}", "float")
        new = f"y{number}"
        assert "full" in str(refused.value.seen) and refused.value.remedy
        command = ["schema", "add-attribute", new, "--domain", "float", "--data", str(data)]
        result = CliRunner().invoke(cli, command)
        assert result.exit_code != 0 and "full" in result.output and "Free disk space" in result.output

        def is_as_before() -> None:
            assert client.schema_show() == before
            with pytest.raises(CallerError, match=f"'{new}' is not declared"):
                client.subscribe(f"{new} = 1")
            result = client.publish(
                [{"event_type": "item", "x": 1}, {"event_type": "item", "x": 1, new: 1}], strict=False
            )
            assert [len(found) for found in result] == [1, 0] and list(result.refused) == [1]

        is_as_before()
        filler.unlink()
        cluster.kill()
        cluster.start()
        is_as_before()
        client.schema_add_attribute(new, "float")
        client.schema_extend_type("item", new)
        client.subscribe(f"{new} = 1")
        assert client.publish([{"event_type": "item", "x": 1, new: 1}]).match_count == 2


@pytest.mark.cluster
def test_full_shared_memory_refuses_what_does_not_fit(tmp_data_dir: Path) -> None:
    script = f"mount -t tmpfs -o size=96m tmpfs /dev/shm && exec {sys.executable} {HERE}/small_shm.py"
    command = ["unshare", "--mount", "sh", "-c", f"{script} {tmp_data_dir}"]
    allowed = subprocess.run(
        ["unshare", "--mount", "mount", "-t", "tmpfs", "tmpfs", "/dev/shm"], capture_output=True, check=False
    )
    if allowed.returncode != 0:
        pytest.skip("cannot mount here")
    done = subprocess.run(command, capture_output=True, text=True, timeout=480, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    steps = ["started", "warned", "refused", "matched", "unbuilt", "recovered", "restarted"]
    assert done.stdout.split() == steps


def test_truncated_store_is_reported_or_complete(tmp_path: Path) -> None:
    """Wherever the file ends, either every change is read or the error reports the loss."""
    store = ChangeLog(tmp_path, "full")
    store.start()
    for version in range(1, 301):
        store.commit([Change(version, SUBSCRIBE, version, f"s{version}", "me", b'"x = 1"' * 30, None, None)])
    store.close()
    path = tmp_path / STORE_FILE
    whole = path.read_bytes()
    for keep in (*range(0, len(whole), len(whole) // 7), len(whole) - 1, len(whole) - 4_096):
        path.write_bytes(whole[:keep])
        found: list[int] = []
        try:
            again = ChangeLog(tmp_path, "full")
        except StoreError as error:
            assert error.remedy
            continue
        try:
            found = [change.version for change in again.replay()]
        except StoreError as error:
            assert error.remedy
            continue
        finally:
            again.close()
        assert found == list(range(1, 301)), f"{keep} of {len(whole)} bytes: {len(found)} changes"


def test_cluster_clock_ignores_a_backward_step(monkeypatch: pytest.MonkeyPatch) -> None:
    now_us = 1_000_000
    monkeypatch.setattr(time, "time_ns", lambda: now_us * 1_000)
    clock = Clock(injected=False)
    assert clock.at(None) == 1_000_000
    now_us -= 500_000
    assert clock.at(None) == 1_000_000, "what has expired stays so"
    now_us += 2_000_000
    assert clock.at(None) == 2_500_000


def test_restart_continues_from_the_last_reported_time(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    now_us = 5_000_000
    monkeypatch.setattr(time, "time_ns", lambda: now_us * 1_000)
    assert Clock(injected=False, marks=Watermarks(tmp_path)).at(None) == 5_000_000
    now_us = 1_000_000
    assert Clock(injected=False, marks=Watermarks(tmp_path)).at(None) == 5_000_000, (
        "what has expired stays so"
    )
    assert "clock is 4.0 s behind" in caplog.text
    (tmp_path / MARKS_FILE).unlink()
    assert Clock(injected=False, marks=Watermarks(tmp_path)).at(None) == 1_000_000


def test_a_running_clock_that_gets_ahead_is_reported_and_warns_of_new_rules(monkeypatch, tmp_path, caplog):
    now_us = 2 * 10**15
    monkeypatch.setattr(time, "time_ns", lambda: now_us * 1_000)
    clock, linter = Clock(injected=False, marks=Watermarks(tmp_path)), Linter()
    linter.clock_us = clock.peek_us
    clock.at(None)
    now_us -= 9_000_000
    for _ in range(2):
        clock.warn_if_ahead()
    assert clock.ahead_us() == 9_000_000 and caplog.text.count("clock is 9.0 s behind") == 1
    found = linter.check(normalise(parse_text("a = 1")), b'"a = 1"', None, now_us + 5_000_000)
    assert [one.code for one in found] == ["expired"]
    now_us += 9_000_000
    assert clock.ahead_us() == 0


def test_only_listed_modules_read_the_wall_clock() -> None:
    """All waits and timeouts use the monotonic clock, so a step of the wall clock does not affect them."""
    users = []
    for folder in ("coordinator", "client", "workers", "tuner", "shm", "system", "registry", "api"):
        for path in sorted((PACKAGE / folder).rglob("*.py")):
            for node in ast.walk(ast.parse(path.read_text())):
                # `view.time` is the kind of a time column.
                # The alert state's `now` comes from `registry/clock.py`.
                is_member = isinstance(node, ast.Attribute) and not ast.unparse(node).startswith("view.")
                is_member = is_member and not (node.attr == "now" and "queues" in path.parts)
                is_member = is_member and not ast.unparse(node).endswith("alert_state.now")
                if is_member and node.attr in ("time", "time_ns", "now", "utcnow"):
                    users.append(f"{path.relative_to(PACKAGE)}: {ast.unparse(node)}")
    # The others show operators when counting began and when statistics were imported.
    modules = ("components", "storage/statistics_file")
    expected = [f"coordinator/{module}.py: time.time_ns" for module in modules]
    expected += ["registry/clock.py: time.time_ns"] * 2
    # Tokens expire across restarts, and the console's charts show the time of day.
    others = ("access/accounts", "access/control", "access/control", "activity/recorder")
    # Digests and rotated secrets outlast restarts, and a queue's last error has its time of day.
    others += (
        "queues/service",
        *["queues/recording/recorder"] * 2,
        "queues/consuming/webhook_feed",
    )
    # Recent commands are recognised after a restart, too.
    others += (*["handlers/queues"] * 3, "queues/service", "queues/backlog/stored")
    others += ("storage/admin_log",) * 3 + ("maintenance/scrub",) * 2
    others += ("maintenance/full_backup/writing",)  # a start says how old its backup is
    others += ("maintenance/full_backup/last_backup",)  # and so does the status
    others += ("components", "queues/store/outbox_store")  # two starts from one backup get different numbers
    expected += [f"coordinator/{module}.py: time.time" for module in others]
    expected.append("coordinator/queues/consuming/consumers.py: time.time_ns")
    expected.append("client/operations/calls.py: time.time_ns")  # `explain` judges a validity window
    expected += [
        f"coordinator/handlers/explain_delivery.py: time.{name}" for name in ("time", "time_ns")
    ]  # it names times
    expected.append("system/syncing.py: time.time")  # the age of a file
    # A cleaner of temporary folders goes by the wall clock, which also runs while a Mac sleeps.
    expected += [*["coordinator/resources.py: time.time"] * 3, "system/shared_memory.py: time.time_ns"]
    # A daily digest is due at a time of day, and an event must not come from the future.
    readers = ("deduplication/lateness.py: time.time_ns",)
    readers += ("backlog/digest_times.py: time.time",) * 2
    expected += [f"coordinator/queues/{reader}" for reader in readers]
    assert sorted(users) == sorted([*expected, "client/operations/accounts.py: time.time"])
