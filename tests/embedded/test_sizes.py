"""An oversized batch or rule is refused before it is split or parsed, and a large build frees its memory."""

import tracemalloc

import pytest

from pubsub_cluster import Engine, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.embedded import index
from pubsub_cluster.embedded.inputs import batch_payload
from pubsub_cluster.language import record
from pubsub_cluster.protocol.messages import Answer

SMALL = Limits(batch_size_bytes_max=1_000, string_size_bytes_max=100, nodes_per_subscription_max=10)
LINES = b'{"a":1}\n' * 400_000
ENTRANCES = [
    lambda batch: batch_payload(batch, SMALL),
    lambda batch: publication_of(batch, Answer.NONE, False, {}, 1_000, 65_536),
]


@pytest.mark.parametrize("encode", ENTRANCES, ids=["engine", "client"])
@pytest.mark.parametrize(
    "batch",
    [LINES, LINES.decode(), memoryview(LINES), b"[%b{}]" % LINES.replace(b"\n", b","), [{"a": 1}] * 400_000],
    ids=["bytes", "text", "view", "array", "list"],
)
def test_a_large_batch_is_refused_before_it_is_split(encode, batch):
    tracemalloc.start()
    try:
        with pytest.raises(LimitError):
            encode(batch)
        assert tracemalloc.get_traced_memory()[1] < 2 * len(LINES)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("batch", [b"{}\n" * 11, b"[%b{}]" % (b"{}," * 10)], ids=["lines", "array"])
def test_tiny_events_are_counted_while_they_are_split(batch):
    with pytest.raises(LimitError, match="too many events in one batch; seen 11"):
        batch_payload(batch, Limits(events_per_batch_max=10))


@pytest.mark.parametrize("encode", ENTRANCES, ids=["engine", "client"])
def test_space_between_events_does_not_count(encode):
    encode(b'{"a":1}' + b" \r\n" * 1_000 + b'{"a":2}')


@pytest.mark.parametrize(
    "item",
    [
        {"expr": "a = 1" + " " * 4_000},
        {"expr": {"a": [{"numeric": [">", 1]}] * 400}, "dialect": "sns"},
        {"expr": "a = 1", "clear_when": "a = 2" + " " * 4_000},
    ],
    ids=["text", "policy", "clear_when"],
)
def test_a_large_rule_is_refused_by_its_size(item):
    with pytest.raises(LimitError, match="too many bytes in one expression"):
        Engine(limits=SMALL).subscribe_many([item])


def test_a_stored_rule_is_never_too_large(tmp_path, monkeypatch):
    engine = Engine(limits=SMALL)
    with monkeypatch.context() as earlier:
        earlier.setattr(record, "check_expression_size", lambda *_: None)
        engine.subscribe("a = 1" + " " * 5_000, id="old", clear_when="a = 2" + " " * 5_000)
        engine.save(tmp_path / "saved")
    engine = Engine.load(tmp_path / "saved")
    engine.update("old", enabled=False)
    engine.update("old", enabled=True)
    assert engine.match({"a": 1}) == ["old"]


def test_a_build_with_many_predicates_returns_its_free_memory(monkeypatch):
    released = []
    monkeypatch.setattr(index, "release_memory", lambda: released.append(start))
    monkeypatch.setattr(index, "TRIMMED_PREDICATES_MIN", 10)
    engine = Engine()
    for start in 0, 10:
        engine.subscribe_many([{"expr": f"a BETWEEN 0 AND {n}.5"} for n in range(start, start + 10)])
        engine.rebuild()
    assert released == [10]
