"""The fast path for EventBridge patterns agrees with the general path, or declines."""

import json
from contextlib import suppress
from random import Random
from typing import Any

import msgspec
import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler import from_pattern
from pubsub_cluster.language.compiler.from_pattern import PatternCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json

KEYS = (*"abcdabcdabcd", "a-b", "a0", "a.b", "@", "", "$or", r"\u0024or", r"\u0022\u0022", "é")
USUAL = ('"x"', '"yyy"', "1", "1.0", "2.5", "true", '{"prefix":"x"}', '{"numeric":[">",0,"<=",5]}')
RARE = (
    *("null", '"::1"', '"a:b"', r'"\ud800"', r'"C:\temp.exe"', "1e999", "9223372036854775808", "[]", "{}"),
    *('{"exists":true}', '{"exists":false}', '{"anything-but":["x"]}', '{"anything-but":{"prefix":"x"}}'),
    *(
        '{"prefix":""}',
        '{"suffix":{"equals-ignore-case":"X"}}',
        '{"wildcard":"x*y"}',
        '{"cidr":"10.0.0.0/8"}',
    ),
    *('{"numeric":[">",true]}', '{"a":[1]},{"a":[1]}'),
)
DECLARED = Schema.from_json(
    {"attributes": [{"name": "a", "domain": "integer", "unique": True}, {"name": "b.a", "domain": "string"}]}
)


def wrapped(pattern: Any) -> bytes:
    return msgspec.json.encode({"dialect": "eventbridge", "filter": pattern})


def random_text(rng: Random, depth: int = 2) -> str:
    """Return a pattern, perhaps invalid or with repeated keys."""
    members = []
    for key in rng.choices(KEYS, k=rng.randint(1, depth + 1)):
        values = rng.choices(USUAL if rng.random() < 0.7 else RARE, k=rng.choice((1, 1, 1, 2)))
        value = random_text(rng, depth - 1) if depth and rng.random() < 0.3 else f"[{','.join(values)}]"
        members.append(f'"{key}":{rng.choice(("", " "))}{value}')
    return f"{{{','.join(members)}}}"


def check(compiler: PatternCompiler, data: bytes, schema: Schema, limits: Limits) -> NormalForm | None:
    form = compiler.read(data)
    if form is not None:
        expected = normalise(expression_from_json(msgspec.json.decode(data), limits), schema, limits)
        assert repr(form) == repr(expected), data
    return form


@pytest.mark.long
@pytest.mark.parametrize(
    ("schema", "limits"),
    [
        (EMPTY_SCHEMA, DEFAULT_LIMITS),
        (DECLARED, DEFAULT_LIMITS),
        (EMPTY_SCHEMA, Limits(nodes_per_subscription_max=40)),
        (EMPTY_SCHEMA, Limits(nesting_depth_max=2)),
        (EMPTY_SCHEMA, Limits(string_size_bytes_max=2, name_size_bytes_max=3)),
    ],
)
def test_fast_path_agrees_with_the_general_path(
    schema: Schema, limits: Limits, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(from_pattern, "LONE_KEPT_MAX", 20)
    monkeypatch.setattr(from_pattern, "COMPOUND_KEPT_MAX", 50)
    rng, compiler, linter = Random(1), PatternCompiler(schema, limits), Linter(schema)
    read_count = 0
    for _ in range(600):
        spellings = [wrapped(text := random_text(rng)), wrapped(msgspec.Raw(text.encode()))]
        with suppress(UnicodeError):
            spellings.append(wrapped(json.loads(text)))
        for data in spellings:
            if form := check(compiler, data, schema, limits):
                assert linter.check(form, data) == Linter(schema).check(form, data)
                read_count += 1
    assert read_count > 50


@pytest.mark.parametrize(
    ("pattern", "is_read"),
    [
        ('{"source": ["a", "b"], "detail-type": ["c"], "detail": {"n": [{"numeric": [">", 5]}]}}', True),
        ('{"id": [1], "detail": {"tags": {"key": ["a"], "value": [{"anything-but": "b"}]}}}', True),
        ('{"b": [{"exists": false}], "a": [1], "c": [2]}', True),
        ('{"a": {"b": [1]}, "a": {"c": [1]}}', False),
        ('{"a": [1], "a": [2], "\\u0022\\u0022": [1]}', False),
        ('{"a.b": [1], "a": {"c": [1]}}', False),
        ('{"a": [1], "\\u0024or": [{"a": [2]}, {"a": [2]}]}', False),
        ('{"a": [{"exists": true}], "b": [{"exists": true}]}', False),
        ('{"a": [{"prefix": "x"}, {"prefix": "y"}]}', False),
        (json.dumps({f"a{number}": [1] for number in range(from_pattern.MEMBERS_MAX + 1)}), False),
        ("{}", False),
    ],
)
def test_only_independent_members_of_one_clause_are_joined(pattern: str, is_read: bool) -> None:
    compiler = PatternCompiler(EMPTY_SCHEMA, DEFAULT_LIMITS)
    for _ in range(2):
        assert (check(compiler, wrapped(pattern), EMPTY_SCHEMA, DEFAULT_LIMITS) is not None) is is_read
    policy = wrapped(pattern).replace(b"eventbridge", b"sns")
    assert compiler.read(policy) == compiler.read(wrapped(pattern))
