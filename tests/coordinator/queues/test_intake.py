"""The routing of matches to queues, against a plain reference."""

import itertools
import random
import uuid

import msgspec
import numpy as np
import pytest

from pubsub_cluster.coordinator.listeners import rows as built_rows
from pubsub_cluster.coordinator.queues.backlog.queues import Definition, Queue, Queues
from pubsub_cluster.coordinator.queues.routing import intake
from pubsub_cluster.coordinator.queues.routing.intake import QueueIntake
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.protocol.queues import QueueSettings
from tests.support.intake_catalogue import NAMES, Catalogue
from tests.support.steps import finished


def add(queues, tenant, sole_owner=None, **settings):
    number = len(queues) + 1
    own = {"sole_owner": sole_owner, "is_bound": sole_owner is not None}
    definition = Definition(number, tenant, "t", QueueSettings(**settings), **own)
    queues.enter(Queue(number, "", f"q{number}", definition, is_open=True))
    return number


@pytest.mark.parametrize("seed", range(20))
def test_each_queue_gets_exactly_its_owners_notifications(seed, monkeypatch):
    monkeypatch.setattr(intake, "CHUNK_SIZE_BYTES", 300)
    monkeypatch.setattr(intake, "SPLIT_ROWS", 2 if seed % 2 else 100)
    draw, queues, takes = random.Random(seed), Queues(), {}
    tenant = draw.choice(["default", "acme"])
    catalogue = Catalogue(tenant)
    router = QueueIntake(queues, lambda _, rows, __: [(b"%d" % row, b"0") for row in rows])
    add(queues, "other")
    for _ in range(6):
        owners, prefix = tuple(draw.choices(NAMES, k=3)), draw.choice(["a", "ab", "é", "z", ""])
        if draw.random() < 0.5:
            takes[add(queues, tenant, owners=owners, include=("metadata",))] = set(owners)
        else:
            takes[add(queues, tenant, owner_prefix=prefix)] = {one for one in NAMES if one.startswith(prefix)}
        events = [sorted(draw.sample(range(30), draw.choice([0, 1, 9]))) for _ in range(12)]
        chunks, shares, *_ = finished(router.route(catalogue.matched(tenant, events))) or ([], [], [])
        blocks = [one.whole() for one in chunks]
        rows, found = [(block, row) for block in blocks for row in block.rows], {}
        for share in shares:
            places = range(len(rows)) if share.places is None else memoryview(share.places).cast("I")
            assert len(places) == share.count
            for block, row in map(rows.__getitem__, places):
                assert block.events[row.event_index] == b"%d" % row.event_index
                assert row.ids == tuple(f"s{handle - 1}" for handle in row.handles)
                if queues[share.queue].defined.settings.include:
                    assert [b"s" + block.metadata[one] for one in row.ids] == list(map(str.encode, row.ids))
                found.setdefault(share.queue, []).append((row.event_index, row.owner, row.handles))
        including = {
            one for number, names in takes.items() if queues[number].defined.settings.include for one in names
        }
        for block in blocks:
            assert set(block.metadata) == {
                one for row in block.rows if row.owner in including for one in row.ids
            }
            assert not block.expr
        everything = [
            (index, name, handles)
            for index, event in enumerate(events)
            for at, name in enumerate(NAMES)
            if (handles := tuple(row + 1 for row in event if row % len(NAMES) == at))
        ]
        expected = {number: [one for one in everything if one[1] in names] for number, names in takes.items()}
        assert found == {number: own for number, own in expected.items() if own}


def test_one_owners_large_metadata_costs_only_that_owners_queues(monkeypatch):
    monkeypatch.setattr(intake, "PERSONAL_TEXT_BYTES_MAX", 1_000)
    monkeypatch.setattr(intake, "RECORD_SIZE_BYTES_MAX", 4_000)
    queues, personal = Queues(), {"include": ("metadata",), "on_full": "drop_oldest"}
    numbers = [add(queues, "default", owner, owners=(owner,), **personal) for owner in ("a", "a", "ab")]
    everyone = add(queues, "default")
    router = QueueIntake(
        queues, lambda _, rows, __: [(b"1" * (10 if row % 6 else 900), None) for row in rows]
    )
    chunks, shares, left_out, *_ = finished(
        router.route(Catalogue("default").matched("default", [range(30)]))
    )
    assert [share.queue for share in left_out] == numbers[:2]
    assert {share.queue for share in shares} == {numbers[2], everyone}
    assert {name for one in chunks for name in one.whole().metadata} == {f"s{row}" for row in range(1, 30, 6)}


def test_a_record_has_room_for_a_million_owners_with_uuid_names_and_ids(monkeypatch):
    count = 5_000
    monkeypatch.setattr(
        "tests.support.intake_catalogue.NAMES", [str(uuid.UUID(int=number)) for number in range(count)]
    )
    add(queues := Queues(), "default")
    catalogue = Catalogue("default", count)
    catalogue.subscription_ids = lambda rows, _=0: (36 * np.arange(len(rows) + 1), b"i" * 36 * len(rows))
    matched = catalogue.matched("default", [range(count)])._replace(events_json=lambda _: [b"1" * 2_000])
    size_bytes = sum(
        len(outbox_format.encode(one)) for one in finished(QueueIntake(queues, None).route(matched)).chunks
    )
    assert 72 * count < size_bytes < intake.RECORD_SIZE_BYTES_MAX * count / 1e6 / 2


def test_a_retry_with_other_matches_has_another_digest():
    queues, catalogue = Queues(), Catalogue("default")
    add(queues, "default")
    router = QueueIntake(queues, None)
    subsets = [list(rows) for count in range(3) for rows in itertools.combinations(range(7), count)]
    batches = [events for events in itertools.product(subsets, repeat=2) if any(events)]
    digests = {
        finished(router.route(catalogue.matched("default", events))).shares[0].content_hash
        for events in batches
    }
    assert len(digests) == len(batches)


@pytest.mark.parametrize(
    ("event_bytes", "row_counts"), [(10, [1_025, 1_024, 952, 1]), (4_000, [2_001, 1_000, 1])]
)
def test_an_event_with_many_owners_is_spread_over_chunks(monkeypatch, event_bytes, row_counts):
    monkeypatch.setattr("tests.support.intake_catalogue.NAMES", [f"o{number}" for number in range(3_000)])
    add(queues := Queues(), "default")
    matched = Catalogue("default", 3_000).matched("default", [[0], range(3_000), [1]])
    matched = matched._replace(events_json=lambda at: [b"1" * event_bytes for _ in at])
    blocks = [one.whole() for one in finished(QueueIntake(queues, lambda *_: []).route(matched)).chunks]
    assert [len(block.rows) for block in blocks] == row_counts
    assert all(block.events.keys() == {row.event_index for row in block.rows} for block in blocks)


@pytest.mark.parametrize("size", [1, 15, 16, 31, 32, 127, 128, 255, 256, 65_535, 65_536])
def test_rows_that_are_written_by_column_are_messagepack(size):
    rows = [
        [0, "", [1], ["é"]],
        [size, "o" * size, [size] * size, ["i" * size, *"j" * (size - 1)]],
        [1, "é", [size**2], [""]],
    ]

    def texts(names):
        return np.cumsum([0, *(len(one.encode()) for one in names)]), "".join(names).encode()

    events, owners, handles, ids = zip(*rows, strict=True)
    data, bounds = built_rows._scattered(
        np.array(events),
        texts(owners),
        np.cumsum([0, *map(len, ids)]),
        np.concatenate(handles).astype(np.uint64),
        texts([one for own in ids for one in own]),
    )
    assert [msgspec.msgpack.decode(data[bounds[at] : bounds[at + 1]]) for at in range(3)] == rows
