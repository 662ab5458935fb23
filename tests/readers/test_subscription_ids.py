"""Stable ids for subscriptions without one, and records that declare queues."""

import gzip
import io
import shutil
from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster.protocol.subscription_lines import content_id
from pubsub_cluster.readers import Note, SubscriptionReader


def ids_of(given: Any, as_it_is: bool = False, dialect: str | None = None) -> list[str]:
    reader = SubscriptionReader(given, dialect=dialect)
    return [item["id"] for _, _, item in reader.items(None, as_it_is, "set/")]


def test_ids_do_not_depend_on_where_the_folder_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "rules"
    (folder / "shop").mkdir(parents=True)
    (folder / "a.txt").write_text("a = 1\n")
    (folder / "named.json").write_text('{"id": "mine", "expr": "a = 2"}')
    (folder / "shop" / "big.v2.json.gz").write_bytes(gzip.compress(b'{\n "expr": "a = 3"\n}'))
    (folder / "two.json").write_text('[{"expr": "a = 4"}, {"expr": "a = 5"}]')
    digests = [f"set/{content_id({'expr': f'a = {number}'})}" for number in (1, 4, 5)]
    expected = [digests[0], "mine", "set/shop/big.v2", *digests[1:]]
    assert ids_of(folder) == expected
    for kind in ("zip", "gztar"):
        assert sorted(ids_of(shutil.make_archive(str(tmp_path / "packed"), kind, folder))) == sorted(expected)
    monkeypatch.chdir(folder)
    assert ids_of(".") == ids_of("../rules/") == expected
    assert ids_of("shop/big.v2.json.gz") == ["set/big.v2"]


def test_content_ids_ignore_layout_and_pausing() -> None:
    lines = b'{"attr": "a", "op": "=", "value": 1}\n{"expr":{"value":1,"op":"=","attr":"a"}}\n'
    assert len({*ids_of(io.BytesIO(lines)), *ids_of(io.BytesIO(lines), as_it_is=True)}) == 1
    patterns = b'{"a": [1], "b": [2]}\n{"b":[2],"a":[1]}\n{"b":[2],"a":[3]}\n'
    first, same, other = ids_of(io.BytesIO(patterns), dialect="eventbridge")
    assert first == same != other
    item = {"expr": "a = 1", "owner": "ann"}
    assert content_id(item) == content_id(item | {"enabled": False}) != content_id(item | {"owner": "bob"})


def test_queue_records_go_to_the_callback_or_are_noted() -> None:
    lines = b'{"expr": "a = 1"}\n{"queue": "orders", "owners": ["billing"]}\n'
    queues: list[Any] = []
    reader = SubscriptionReader(io.BytesIO(lines), on_queue=lambda _, *rest: queues.append(rest))
    assert len(list(reader.items(as_it_is=True))) == 1
    assert queues == [(2, "orders", {"owners": ["billing"]})]
    notes: list[Note] = []
    assert len(list(SubscriptionReader(io.BytesIO(lines), on_note=notes.append).items())) == 1
    assert [note.text for note in notes] == ["skipped the queue orders: only `apply` creates queues."]
