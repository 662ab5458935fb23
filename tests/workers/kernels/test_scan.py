"""The scanners of rows against `decode_payload`: the same values, the same refusals, event by event."""

import json
import math
from fractions import Fraction
from typing import Any

import msgspec
import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.protocol.batch import event_values, payload_from_dicts
from pubsub_cluster.workers.events import names as names_module
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.scanner import Scanner
from pubsub_cluster.workers.kernels.parsing import decimal
from tests.support.batch_strategies import CLOSED, TIGHT, events_lists
from tests.support.payload_cases import SCHEMA
from tests.support.scale import scaled
from tests.support.scan_fuzz import compare, rows_payload, run_seed

clusters = st.sampled_from(
    [(EMPTY_SCHEMA, DEFAULT_LIMITS), (SCHEMA, DEFAULT_LIMITS), (CLOSED, DEFAULT_LIMITS), (SCHEMA, TIGHT)]
)
LONG = "x" * 40
DOCUMENTS = [
    b"{}",
    b" {} ",
    b"{ }",
    b"",
    b" ",
    b"{",
    b"}",
    b"[]",
    b"null",
    b"1",
    b'"a"',
    b"{}x",
    b"{}{}",
    b"\xef\xbb\xbf{}",
    b'{"a":1}',
    b'\t{ "a" :\n1 , "b" : true\r}\n',
    b'{"a":1,}',
    b'{,"a":1}',
    b'{"a":1 "b":2}',
    b'{"a" 1}',
    b'{"a":}',
    b'{"a"}',
    b'{"a":1',
    b'{"a"',
    b'{"a',
    b'{"a":',
    b"{a:1}",
    b"{'a':1}",
    b'{"a":1;"b":2}',
    b"{1:1}",
    b'{"":1}',
    b'{"a":1,"a":2}',
    b'{"a":1,"a":null}',
    b'{"a":null,"a":1}',
    b'{"z":1,"z":"s"}',
    b'{"n":1.0}',
    b'{"n":1.5}',
    b'{"n":1e3}',
    b'{"n":-0.0}',
    b'{"n":1e19}',
    b'{"n":true}',
    b'{"f":1}',
    b'{"s":1}',
    b'{"b":0}',
    b'{"t":1}',
    b'{"t":1.0}',
    b'{"t":"1970-01-01T00:00:01Z"}',
    b'{"e":"low"}',
    b'{"e":"none"}',
    b'{"h":"a/b"}',
    b'{"a":true}',
    b'{"a":false}',
    b'{"a":null}',
    b'{"a":tru}',
    b'{"a":truE}',
    b'{"a":nul}',
    b'{"a":falsy}',
    b'{"a":trueish}',
    b'{"a":NaN}',
    b'{"a":Infinity}',
    b'{"a":-Infinity}',
    b'{"a":nan}',
    b'{"a":t',
    b'{"a":n}',
    b'{"a":0}',
    b'{"a":-0}',
    b'{"a":00}',
    b'{"a":01}',
    b'{"a":-}',
    b'{"a":-01}',
    b'{"a":+1}',
    b'{"a":1.}',
    b'{"a":.5}',
    b'{"a":1.e1}',
    b'{"a":1e}',
    b'{"a":1e+}',
    b'{"a":1E+2}',
    b'{"a":1e-2}',
    b'{"a":-1.5e-0003}',
    b'{"a":1e400}',
    b'{"a":-1e400}',
    b'{"a":1e-400}',
    b'{"a":1e99999}',
    b'{"a":0e99999}',
    b'{"a":0.0e-99999}',
    b'{"a":1e00000000001}',
    b'{"a":9223372036854775807}',
    b'{"a":9223372036854775808}',
    b'{"a":-9223372036854775808}',
    b'{"a":-9223372036854775809}',
    b'{"a":18446744073709551615}',
    b'{"a":18446744073709551616}',
    b'{"a":99999999999999999999}',
    b'{"a":9007199254740993}',
    b'{"a":9007199254740993.0}',
    b'{"a":9007199254740992.5}',
    b'{"a":9223372036854775807.0}',
    b'{"a":5e-324}',
    b'{"a":2.2250738585072014e-308}',
    b'{"a":2.225073858507201e-308}',
    b'{"a":1.7976931348623157e308}',
    b'{"a":1.7976931348623159e308}',
    b'{"a":0.00000000000000000000001234567890123456789}',
    b'{"a":0.000000000000000000000012345678901234567891}',
    b'{"a":1.00000000000000000000000000001}',
    b'{"a":123456789012345678.5}',
    b'{"a":1234567890123456789.5}',
    b'{"a":-9223372036854775808.0}',
    b'{"a":"x',
    b'{"a":"x\\',
    b'{"a":"\\"',
    b'{"a":"\\n"}',
    b'{"a":"\\u00e9"}',
    b'{"a":"\\ud800"}',
    b'{"a":"\\ud83d\\ude00"}',
    b'{"\\u0061":1}',
    b'{"a":"\x00"}',
    b'{"a":"\x1f"}',
    b'{"a":"\x7f"}',
    b'{"a":"\t"}',
    '{"a":"é😀"}'.encode(),
    '{"é":1}'.encode(),
    b'{"a":"\xff"}',
    b'{"\xff":1}',
    b'{"a":"\xed\xa0\x80"}',
    b'{"a":"\xc0\x80"}',
    b'{"a":"\xe2\x82"}',
    b'{"a":"\xf4\x90\x80\x80"}',
    b'{"a":"\xf0\x8f\xbf\xbf"}',
    b'{"a":"\xf0\x9f\x98"}',
    b'{"a":"\x80"}',
    b'{"a":[]}',
    b'{"a":[1}}',
    b'{"a":[1,]}',
    b'{"a":{"b":1},"a":{"c":1}}',
    b'{"a.b":1,"a":{"b":2},"a.b":3}',
    b'{"a.b.c":1,"a":{"b.c":2},"a.b.c":3}',
    b'{"\\ud800":1,"\\udc00":2}',
    *(b'{"a":' + b"[" * depth + b"1" + b"]" * depth + b"}" for depth in (128, 129)),
    b'{"a":[1,2]}',
    b'{"a":{"b":1}}',
    b'{"a":[1,"x"]}',
    b'{"x.y":1,"x":{"y":2}}',
    b'{"a":1,"b":[true,null]}',
    b'{"s":"1234567"}',
    b'{"a":"1234567","b":1}',
    b'{"a":1,"b":2,"c":3,"d":4}',
    b'{"a":1,"b":2,"c":3,"d":4,"e":5}',
    b'{"a":1,"b":2,"c":3,"d":4,"g":null}',
    f'{{"{LONG}":"{LONG}"}}'.encode(),
    f'{{"{LONG}1":1,"{LONG}2":2}}'.encode(),
    b'{"' + b"n" * 1025 + b'":1}',
    b'{"abcdefgh":"abcdefgh","abcdefgh\\"":1}',
    b'{"abcdefgh":"abcdefg\x01"}',
    b'{"a":"abcdefgh\xff12345678"}',
]


def check(payload, schema, limits):
    """Scan for no attribute, then twice for all of them, so that names are new at first and known then."""
    names = NameTable(schema, limits)
    compare(payload, Scanner(names, wants_all=False), wanted=())
    for _ in range(2):
        compare(payload, Scanner(names))
    return names


@pytest.mark.long
def test_scanner_agrees_with_the_decoder_on_random_documents():
    total, scanned = np.sum([run_seed(seed) for seed in range(200)], axis=0)
    assert total / 3 < scanned < total


@pytest.mark.parametrize(
    "schema, limits", [(EMPTY_SCHEMA, DEFAULT_LIMITS), (SCHEMA, DEFAULT_LIMITS), (CLOSED, TIGHT)]
)
def test_scanner_agrees_with_the_decoder_on_json_examples(schema: Schema, limits: Limits) -> None:
    check(rows_payload("json", DOCUMENTS), schema, limits)


@settings(max_examples=scaled(80), deadline=None)
@given(events_lists, clusters, st.booleans(), st.sampled_from([(",", ":"), (" , ", " : ")]))
def test_scanner_agrees_with_the_decoder_on_json_events(
    events: list[dict[str, Any]], cluster: tuple[Schema, Limits], is_ascii: bool, marks: tuple[str, str]
) -> None:
    texts = [json.dumps(event, ensure_ascii=is_ascii, separators=marks) for event in events]
    check(rows_payload("json", [text.encode("utf-8", "surrogatepass") for text in texts]), *cluster)


@settings(max_examples=scaled(150), deadline=None)
@given(st.sampled_from(DOCUMENTS), st.integers(0, 60), st.binary(max_size=3), st.integers(0, 2), clusters)
def test_scanner_agrees_with_the_decoder_on_damaged_json(
    document: bytes, at: int, inserted: bytes, removed: int, cluster: tuple[Schema, Limits]
) -> None:
    """A few bytes changed anywhere: the scanner takes nothing that the decoder refuses."""
    damaged = document[:at] + inserted + document[at + removed :]
    check(rows_payload("json", [damaged, b'{"a":1}', damaged]), *cluster)


@pytest.mark.long
@pytest.mark.parametrize(
    "key", [b"ab", b"", b"a long key of words", b'a\\"', b"a\\\\", b"a\\n", b"b.c", b"c"]
)
def test_an_expected_key_is_read_as_strictly_as_any_other(key: bytes) -> None:
    """Each damaged document follows the intact one, from which the scanner learns the order of keys."""
    intact = b'{"a":1,"%b":2,"b":{"c":3}}' % key
    changed = [
        intact[:at] + inserted + intact[at + 1 :]
        for at in range(len(intact))
        for inserted in (b"", b" ", b'"', b"x")
    ]
    changed += [intact[:at] for at in range(len(intact))]
    changed += [b'{"a":1,"%b":2}' % json.loads(b'"%b"' % key).encode(), b'{"b":{"a":1,"%b":2}}' % key]
    changed += [b'{"%b":0,"a":1,"%b":2}' % (key, key), b'{"b":{},"c":4}']
    for limits in (DEFAULT_LIMITS, TIGHT):
        check(rows_payload("json", [one for each in changed for one in (intact, each)]), EMPTY_SCHEMA, limits)


PACKED = [
    msgspec.msgpack.encode(event)
    for event in (
        {},
        {"a": 1, "b": True, "c": None, "d": False},
        *(
            {"a": value}
            for value in (0, 127, 128, 255, 256, 65_535, 65_536, 2**32 - 1, 2**32, 2**63 - 1, 2**63)
        ),
        *({"a": value} for value in (-1, -32, -33, -128, -129, -32_769, -(2**31) - 1, -(2**63))),
        *(
            {"a": value}
            for value in (0.0, -0.0, 2.5, 1e300, 2.0**63, -(2.0**63), math.inf, -math.inf, math.nan)
        ),
        *({"n": value, "f": value} for value in (1, 1.0, 1.5, 2.0**63)),
        *({"s": "x" * size, "é": "é😀" * size} for size in (0, 1, 6, 7, 31, 32, 255, 256, 70_000)),
        {"t": 1, "b": True},
        {"t": "1970-01-01T00:00:01Z"},
        {"e": "low", "h": "a/b"},
        {"a": [1, 2], "b": {"c": 1}},
        {f"{at}": at for at in range(15)},
        {f"{at}": at for at in range(16)},
        {f"{at}": at for at in range(300)},
        {LONG: LONG, LONG + "1": None},
        {"": 1},
        {1: 1},
        None,
        [1],
        "a",
    )
] + [
    b"",
    b"\x81",
    b"\x82\xa1a\x01\xa1a\x02",
    b"\x82\xa1a\xc0\xa1a\x02",
    b"\x81\xa1a\xca\x3f\xc0\x00\x00",
    b"\x81\xa1a\xc1",
    b"\x81\xa1a\xc4\x01x",
    b"\x81\xa1a\xd6\xff\x00\x00\x00\x01",
    b"\x81\xa1\xff\x01",
    b"\x81\xa1a\xa1\xff",
    b"\x81\xa1a\xa3\xed\xa0\x80",
    b"\x81\xa1a\x01\x01",
    b"\xdf\xff\xff\xff\xff\xa1a\x01",
    b"\x81\xdb\xff\xff\xff\xffa\x01",
    b"\x81\xd9\x01a\xda\x00\x01b",
]


@pytest.mark.long
@pytest.mark.parametrize(
    "schema, limits", [(EMPTY_SCHEMA, DEFAULT_LIMITS), (SCHEMA, DEFAULT_LIMITS), (CLOSED, TIGHT)]
)
def test_scanner_agrees_with_the_decoder_on_msgpack_examples(schema: Schema, limits: Limits) -> None:
    for document in PACKED:
        check(rows_payload("msgpack", [document, b"\x81\xa1a\x01"]), schema, limits)


@settings(max_examples=scaled(80), deadline=None)
@given(events_lists, clusters)
def test_scanner_agrees_with_the_decoder_on_msgpack_events(
    events: list[dict[str, Any]], cluster: tuple[Schema, Limits]
) -> None:
    check(payload_from_dicts(events), *cluster)


@settings(max_examples=scaled(200), deadline=None)
@given(
    st.sampled_from([document for document in PACKED if len(document) < 100]),
    st.integers(0, 30),
    st.binary(max_size=3),
    st.integers(0, 2),
    clusters,
)
def test_scanner_agrees_with_the_decoder_on_damaged_msgpack(
    document: bytes, at: int, inserted: bytes, removed: int, cluster: tuple[Schema, Limits]
) -> None:
    damaged = document[:at] + inserted + document[at + removed :]
    check(rows_payload("msgpack", [damaged, b"\x81\xa1a\x01", damaged]), *cluster)


@settings(max_examples=scaled(150), deadline=None)
@given(
    st.floats(allow_nan=False, allow_infinity=False),
    st.from_regex(r"-?(0|[1-9][0-9]{0,22})(\.[0-9]{1,24})?([eE][+-]?[0-9]{1,3})?", fullmatch=True),
)
@example(0.1, "0.3")
def test_scanner_agrees_with_the_decoder_on_json_numbers(number: float, spelt: str) -> None:
    documents = [f'{{"a":{text}}}'.encode() for text in (repr(number), f"{number:.17g}", spelt)]
    check(rows_payload("json", documents), EMPTY_SCHEMA, DEFAULT_LIMITS)


@settings(max_examples=scaled(300), deadline=None)
@given(st.integers(0, 2**64 - 1), st.integers(-345, 310) | st.integers(-30, 30))
def test_decimals_are_rounded_to_the_nearest(digits: int, exponent: int) -> None:
    found = float(decimal.nearest_double(np.uint64(digits), exponent))
    assert math.isnan(found) or found == float(f"{digits}e{exponent}")


@settings(max_examples=scaled(100), deadline=None)
@given(st.integers(2**52, 2**53 - 1), st.integers(1, 11))
def test_halfway_decimals_round_to_even(mantissa: int, shift: int) -> None:
    exact = Fraction(2 * mantissa + 1) * 2 ** (shift - 1)
    found = float(decimal.nearest_double(np.uint64(int(exact)), 0))
    assert found == float(int(exact))


@pytest.mark.parametrize("batch_format", ["json", "msgpack"])
def test_real_shapes_stay_in_the_kernel_and_unused_fields_are_skipped(batch_format):
    event = {
        "a": [{"b": 'caf\u00e9 "😀"\n', "c": None}, [{"b": -2.75e3}]],
        "a.b": True,
        "unused": {"": [2**64 - 1, "cut \ud83d", {}], "b": 1},
    }
    payload = payload_from_dicts([event])
    if batch_format == "json":
        payload = rows_payload("json", [json.dumps(event, indent=1).encode()])
    names = NameTable(EMPTY_SCHEMA, DEFAULT_LIMITS)
    names.want(["a.b"])
    batch = compare(payload, Scanner(names, wants_all=False), ["a.b"])
    assert event_values(batch.raw, 0) == {"a.b": (True, -2750, 'café "😀"\n')}
    assert batch.fallback_count == 0
    assert names.count == 2, "no other name was built"


def test_declared_values_are_converted_without_decoding_the_event():
    payload = rows_payload("json", [b'{"t":"1970-01-01T00:00:01Z","e":"low","n":2.0}', b'{"e":"none"}'])
    batch = compare(payload, Scanner(NameTable(SCHEMA, DEFAULT_LIMITS)))
    assert (batch.fallback_count, list(batch.refused)) == (1, [1])


def test_name_and_entry_tables_grow_within_a_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tables grow in the middle of a batch; too many names are forgotten before the next."""
    monkeypatch.setattr(names_module, "LEARNED_NAMES_MAX", 900)
    documents = [
        json.dumps({f"name number {at * 7 + i}" * (1 + at % 2): i for i in range(7)}, separators=(",", ":"))
        for at in range(160)
    ]
    payload = rows_payload("json", [document.encode() for document in documents])
    names = check(payload, EMPTY_SCHEMA, DEFAULT_LIMITS)
    assert names.epoch >= 1 and names.count == 1_120
    many = rows_payload("json", [b'{"a":1}', *[f'{{"{i}":1,"{i}b":2}}'.encode() for i in range(300)]] * 3)
    compare(many, Scanner(names))
    assert [names.name_of(0), names.name_of(1)] == ["a", "0"]
