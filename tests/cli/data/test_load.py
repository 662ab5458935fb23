"""Reading subscriptions and events from files, with a client that records instead of sending."""

import io
import json
from pathlib import Path
from typing import Any, cast

import pytest
from click.testing import CliRunner

from pubsub_cluster.base.errors import (
    DuplicateIdError,
    EventError,
    LimitError,
    PubSubError,
    ReplyTimeoutError,
)
from pubsub_cluster.cli.data import load as load_module
from pubsub_cluster.cli.data.listing import described
from pubsub_cluster.cli.data.load import LoadTotals, load_items
from pubsub_cluster.cli.main import cli
from pubsub_cluster.client import Client, Subscription
from pubsub_cluster.readers import SubscriptionReader
from tests.support.fake_cluster import FakeCluster
from tests.support.loading import RecordingClient, read_batches
from tests.support.subscription_lines import plainly


def load_lines(
    client: RecordingClient, lines: list[bytes], sizes: list[int], replace: bool = False
) -> LoadTotals:
    tally = LoadTotals()
    reader = SubscriptionReader(io.BytesIO(b"".join(lines)), on_bad=tally.refuse)
    load_items(cast(Client, client), reader, tally, sizes.append, replace=replace)
    return tally


def test_load_skips_bad_lines_and_loads_the_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load_module, "RESULTS_PER_CHUNK", 2)
    client = RecordingClient()
    lines = [b"a = 1\n", b'{"expr"\n', b"\n", b"bad\n", b"b = 2\n", b"{]"]
    sizes: list[int] = []
    tally = load_lines(client, lines, sizes)
    assert [item["expr"] for item in client.items] == ["a = 1", "bad", "b = 2"]
    assert (tally.loaded_count, tally.refused_count) == (2, 3)
    assert [bad.line for bad in tally.errors] == [2, 4, 6]
    assert sum(sizes) == sum(map(len, lines))


def test_load_reports_lines_by_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pubsub_cluster.cli.common.connect_client", lambda *_, **__: RecordingClient())
    text = 'a = 1\n{"expr"\nbad\n'
    result = CliRunner().invoke(cli, ["load", "-"], input=text)
    assert result.exit_code == 1
    assert "Loaded 1 subscription in" in result.stdout
    assert "Line 2: the line is not JSON" in result.stderr
    assert "Line 3: this id exists." in result.stderr
    assert "Refused 2 lines; the others are loaded." in result.stderr


def test_load_json_reports_counts_and_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pubsub_cluster.cli.common.connect_client", lambda *_, **__: RecordingClient())
    result = CliRunner().invoke(cli, ["load", "-", "--json"], input="a = 1\nbad\n")
    body = json.loads(result.stdout)
    assert result.exit_code == 1
    assert (body["loaded"], body["refused"]) == (1, 1)
    assert body["errors"][0]["line"] == 2
    assert body["errors"][0]["error"]["code"] == "duplicate_id"


def test_batches_of_lines_keep_bad_ones_for_the_cluster() -> None:
    file = io.BytesIO(b'{"a": 1}\n\n{"a": \n{"a": 3}')
    assert list(read_batches(file, 2, 1_000)) == [(b'{"a": 1}\n{"a":\n', [1, 3]), (b'{"a": 3}\n', [4])]
    assert list(read_batches(io.BytesIO(b"\n"), 2, 1_000)) == []


def test_batches_of_an_array_keep_numbers_as_written() -> None:
    file = io.BytesIO(b'[{"a": 18446744073709551617},\n {"a": 1.50},\n {"b": [1, 2]}]')
    found = list(read_batches(file, 2, 1_000))
    assert found == [(b'{"a": 18446744073709551617}\n{"a": 1.50}\n', []), (b'{"b": [1, 2]}\n', [])]
    with pytest.raises(EventError, match="not valid JSON at line 2"):
        list(read_batches(io.BytesIO(b'[{"a": 1},\n'), 2, 1_000))


def test_batches_of_large_events_are_split_by_size() -> None:
    file = io.BytesIO(b'{"a": "12345678"}\n' * 3)
    assert [lines for _, lines in read_batches(file, 100, 20)] == [[1], [2], [3]]


@pytest.mark.parametrize("as_array", [False, True])
def test_batches_fit_the_limits_and_an_oversized_event_is_refused_alone(
    tmp_data_dir: Path, as_array: bool
) -> None:
    small, large = ['{"a": "1234"}'] * 90, json.dumps({"a": "1" * 300})
    events = [*small[:50], large, *small[50:]]
    text = f"[{','.join(events)}]" if as_array else "\n".join(events)
    with FakeCluster(tmp_data_dir) as cluster:
        cluster.limits.update(events_per_batch_max=60, batch_size_bytes_max=300)
        command = ["publish", "-", "--counts", "--json", "--endpoint", cluster.endpoint]
        result = CliRunner().invoke(cli, command, input=text)
    assert result.exit_code == 1, result.stderr
    records = [json.loads(line) for line in result.stdout.splitlines()]
    assert [record["event_index"] for record in records] == list(range(91))
    assert [record["event_index"] for record in records if "error" in record] == [50]
    assert records[50].get("line") == (None if as_array else 51)


class StatefulClient(RecordingClient):
    """A fake client that refuses duplicate ids and accepts updates."""

    def __init__(self) -> None:
        super().__init__()
        self.kept: dict[str, dict[str, Any]] = {}

    def subscribed(self, item: dict[str, Any]) -> Subscription | PubSubError:
        if item["id"] in self.kept:
            return DuplicateIdError("this id exists", seen=item["id"])
        self.kept[item["id"]] = item
        return Subscription(item["id"], len(self.kept), 1, False)

    def update_many(self, items: list[dict[str, Any]], strict: bool) -> list[Subscription | PubSubError]:
        for item in map(plainly, items):
            assert "owner" not in item
            self.kept[item["id"]] = {**self.kept[item["id"]], **item}
        return [Subscription(item["id"], 1, 1, False) for item in items]

    def describe_many(self, ids: list[str]) -> list[dict[str, Any]]:
        return [self.kept[name] for name in ids]


def test_replace_updates_existing_ids() -> None:
    client = StatefulClient()
    first = [b'{"id": "x", "expr": "a = 1", "owner": "ann"}\n', b'{"id": "y", "expr": "b = 1"}\n']
    assert load_lines(client, first, []).loaded_count == 2
    again = [b'{"id": "x", "expr": "a = 2", "owner": "bob"}\n', b'{"id": "z", "expr": "c = 1"}\n']
    refusing = load_lines(client, again[:1], [])
    assert (refusing.loaded_count, refusing.refused_count) == (0, 1)
    tally = load_lines(client, again, [], replace=True)
    assert (tally.loaded_count, tally.replaced_count, tally.refused_count) == (1, 0, 1)
    assert client.kept["x"] == {"id": "x", "expr": "a = 1", "owner": "ann"}
    tally = load_lines(client, [again[0].replace(b"bob", b"ann")], [], replace=True)
    assert (tally.replaced_count, client.kept["x"]["expr"]) == (1, "a = 2")


def test_later_line_replaces_an_earlier_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load_module, "RESULTS_PER_CHUNK", 2)
    client = StatefulClient()
    lines = [b'{"id": "%c", "expr": "a = %d"}\n' % (b"xyz"[number % 3], number) for number in range(10)]
    tally = load_lines(client, lines, [], replace=True)
    assert (tally.loaded_count, tally.replaced_count, tally.refused_count) == (10, 7, 0)
    assert {name: item["expr"] for name, item in client.kept.items()} == {
        "x": "a = 9",
        "y": "a = 7",
        "z": "a = 8",
    }


class PagingClient:
    """A fake client that describes at most two subscriptions per reply."""

    def describe_many(self, ids: list[str], *, expressions: bool) -> list[dict[str, Any] | PubSubError]:
        return [{"id": name} if i < 2 else LimitError("no room") for i, name in enumerate(ids)]


def test_list_requests_ids_again_after_a_partial_reply() -> None:
    (found,) = described(cast(Client, PagingClient()), "abcd")
    assert found == [(name, {"id": name}) for name in "abcd"]


def test_interrupted_load_reports_its_progress(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Bad lines are reported too; an error before the first reply reports that nothing was loaded."""
    monkeypatch.setattr(load_module, "RESULTS_PER_CHUNK", 2)

    class Dying(RecordingClient):
        def subscribed(self, item: dict[str, Any]) -> Subscription | PubSubError:
            if item["expr"] == "d = 4":
                raise ReplyTimeoutError("no answer to subscribe came in time")
            return super().subscribed(item)

    path = tmp_path / "lines"
    path.write_bytes(b"a = 1\n{]\nb = 2\nc = 3\nd = 4\n")

    monkeypatch.setattr("pubsub_cluster.cli.common.connect_client", lambda *_, **__: Dying())
    stderr = CliRunner().invoke(cli, ["load", str(path)]).stderr
    assert "Loaded 2 subscriptions up to line 3" in stderr and "Line 2" in stderr
    assert "the others are loaded" not in stderr
