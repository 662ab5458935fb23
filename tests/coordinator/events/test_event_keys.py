"""A key has one hash, however its batch is encoded."""

import json
import random

import pytest

from pubsub_cluster.alerts.attributes import _only_value
from pubsub_cluster.alerts.keys import event_keys
from pubsub_cluster.language.event_tree import tree_of_document, values_at
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.batch import payload_from_columns, payload_from_dicts, payload_from_json

VALUES = [
    7,
    -1,
    0,
    2**63 - 1,
    2**70,
    1.5,
    True,
    False,
    "07",
    "-0",
    "7.0",
    "",
    "\0",
    "é" * 4,
    "12345678",
    "x" * 300,
]


def keys(payload, name="k", refused=()):
    return event_keys(payload.header, payload.buffers, refused, name).tolist()


def encodings(events):
    return payload_from_dicts(events), payload_from_json(json.dumps(events))


def test_equal_values_have_one_hash_and_others_differ():
    known = {}
    for at, value in enumerate(VALUES):
        events = [{"k": value}, {"k": [value]}, {"k": None}, {}, {"k": [1, 2]}, {"k": {"a": 1}}]
        (known[at],) = keys(payload_from_dicts(events[:1]))
        for payload in encodings(events):
            assert keys(payload) == [known[at], known[at], 0, 0, 0, 0]
            assert keys(payload, refused={0}) == [0, known[at], 0, 0, 0, 0]
        assert keys(payload_from_columns({"k": [value, None, value]})) == [known[at], 0, known[at]]
    assert len(set(known.values()) - {0}) == len(VALUES)
    assert keys(payload_from_dicts([{"k": one} for one in [*VALUES, 7.0]])) == [*known.values(), known[0]]


def test_an_integer_has_the_hash_of_its_text():
    numbers = [7, -1, 0, 2**63 - 1, 2**70]
    texts = list(map(str, numbers))
    wanted = keys(payload_from_dicts([{"k": one} for one in numbers]))
    assert keys(payload_from_dicts([{"k": one} for one in [*texts, 7]])) == [*wanted, wanted[0]]
    assert keys(payload_from_columns({"k": texts})) == wanted


@pytest.mark.parametrize("name", ["a.b.c", 'say "hi".b.c'])
def test_a_dot_is_a_step_or_part_of_a_name(name):
    first = name.partition(".")[0]
    events = [
        {name: 1},
        {first: {"b": {"c": 1}}},
        {f"{first}.b": {"c": 1}},
        {first: [{"b.c": 1}]},
        {first: 1},
    ]
    (one,) = keys(payload_from_dicts([{"k": 1}]))
    for payload in encodings(events):
        assert keys(payload, name) == [one, one, one, one, 0]


def test_similar_texts_do_not_collide():
    draw = random.Random(1)
    texts = {"".join(draw.choices("ab\0", k=draw.randrange(26))) for _ in range(50_000)}
    assert len(set(keys(payload_from_columns({"k": list(texts)})))) == len(texts)


@pytest.mark.parametrize(
    "path", ["a[0]", "a[1]", "a[0].b", "a[1].b", "a.b[1]", "a[0][1]", "a[1][0]", "`a.b`", "`a b`", "a[9]"]
)
def test_a_path_has_the_value_that_a_rule_finds(path):
    rows = [{"a": 1}, {"a": [1, 2]}, {"a.b": [3, 2]}, {"a.b": 3}, {"a b": 2}]
    nested = [{"a": [None, 3]}, {"a": [{"b": 1}, {"b": 2}]}, {"a": [[1, 2], [3]]}, {"a": {"b": [1, 2]}}]
    for event in rows + nested:
        values = [
            one
            for one in (1, 2, 3)
            if compile_expression(parse_text(f"{path} = {one}"))(flatten_event(event))
        ]
        expected = keys(payload_from_dicts([{"k": values}]))
        table = (
            [payload_from_columns({name: [value] for name, value in event.items()})] if event in rows else []
        )
        for payload in (*encodings([event]), *table):
            assert keys(payload, path) == expected, event
    assert keys(payload_from_dicts([{path: 7}]), path) == keys(payload_from_dicts([{"k": 7}]))


def test_a_compound_key_needs_and_distinguishes_all_parts():
    events = [{"a": a, "b": b} for a in VALUES for b in VALUES]
    *whole, without_b, without_a = keys(payload_from_dicts([*events, {"a": 1}, {"b": 1}]), ("a", "b"))
    assert len(set(whole) - {0}) == len(events) and without_a == without_b == 0


def random_name(draw):
    return ".".join(draw.choices(["a", "b", ""], [12, 4, 1], k=draw.choice([1, 1, 1, 2, 3]))) or "a"


def random_object(draw, depth):
    return {random_name(draw): random_member(draw, depth) for _ in range(draw.randrange(5))}


def random_member(draw, depth):
    if not depth or draw.random() < 0.3:
        return draw.choice([None, *VALUES])
    if draw.random() < 0.5:
        return [random_member(draw, depth - 1) for _ in range(draw.randrange(4))]
    return random_object(draw, depth - 1)


@pytest.mark.long
def test_a_path_with_positions_finds_what_the_tree_has():
    draw, found_count = random.Random(1), 0
    events = [random_object(draw, 4) for _ in range(100)]
    trees, payloads = [tree_of_document(one, lambda _, value: value) for one in events], encodings(events)
    for _ in range(150):
        path = []
        for _ in range(draw.choice([1, 1, 2])):
            path += [random_name(draw), *draw.choices([0, 0, 0, 1, 2], k=draw.choice([1, 1, 2]))]
        path += [random_name(draw)] * draw.randrange(2)
        text = "".join(f"[{step}]" if isinstance(step, int) else f".`{step}`" for step in path)[1:]
        expected = keys(payload_from_dicts([{"k": values_at(tree, tuple(path), None)} for tree in trees]))
        found_count += sum(map(bool, expected))
        for payload in payloads:
            assert keys(payload, text) == expected, text
            assert keys(payload, text, refused={0})[1:] == expected[1:], text  # the general decoder
    assert found_count > 500


class Untouchable(list):
    def __iter__(self):
        raise AssertionError("this part of the event cannot change the key")


@pytest.mark.parametrize(
    ("path", "value"), [(("disks", 1, "id"), 8), (("disks.id", 0), None), (("disks.id",), None)]
)
def test_only_the_path_is_read_and_only_up_to_a_second_value(path, value):
    event = {"disks": [{"id": 7}, {"id": 8, "parts": Untouchable()}, Untouchable()], "more": Untouchable()}
    assert _only_value(event, path) == value
