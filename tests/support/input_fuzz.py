"""Mutation fuzzing of the protocol decoder and the expression parsers: only `PubSubError` may escape.

To cover another parser, add a row to `TARGETS`.
"""

import argparse
import contextlib
import json
import random
import re
import resource
import signal
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np
import orjson

from pubsub_cluster.base.budget import Budget
from pubsub_cluster.base.errors import ExpressionError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.coordinator.events.batch_headers import BatchShapeCache
from pubsub_cluster.coordinator.requests import check_request
from pubsub_cluster.coordinator.subscriptions.compiler_process import Outcome
from pubsub_cluster.coordinator.transport.frontend import _requests_of
from pubsub_cluster.language.compiler.vocabulary import NumberedForm
from pubsub_cluster.language.lint.searches import search_findings
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.strings.needles import needles_of
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.text_form import format_text
from pubsub_cluster.protocol.batch.decode import decode_payload
from pubsub_cluster.protocol.messages import Answer, Op, PublishRequest, request_frames
from pubsub_cluster.protocol.multipart import REQUESTS, multipart_frames
from tests.support.full_searches import FIELDS, random_query
from tests.support.random_filters import random_pattern, random_selector

SEED_SIZE_MAX = 400
INPUT_CPU_S_MAX = 10.0
FRAME_BREAK = b"\x1e\x1f"
VALUES = (
    rb'null true [] {} [[]] "" 0 -1 0.5 1e999 65536 1000000 4294967296 9223372036854775808 "\ud800" "\u0000" '
    rb'"\\pL{9}" "(" {"$str":[["x",9999999]]} {"$str":[["",99999999999999999999]]} {"$attr":[]} '
    rb'{"$seq":{"from":0,"count":99999999999,"step":1}} {"$float":"NaN"} {"$int":"1"}'
).split()
VALUES += [b"9" * 5_000, b"[" * 2_000 + b"]" * 2_000, "İß²٣😀".encode()]
_TOKEN = re.compile(rb'"(?:[^"\\]|\\.)*+"|[-\w.]+|\x1e\x1f|.', re.DOTALL)
_reader, _shapes = ExpressionReader(), BatchShapeCache(DEFAULT_LIMITS)


class Target(NamedTuple):
    """A function that returns valid inputs, and one that reads an input."""

    seeds: Callable[[], Sequence[bytes]]
    read: Callable[[bytes], object]


def _vector_expressions() -> Iterator[Any]:
    """Yield the short expressions of the test vectors, which cover every operator."""
    found: list[Any] = []

    def collect(item: dict[str, Any]) -> dict[str, Any]:
        if "expr" in item:
            found.append(item["expr"])
        return item

    for path in sorted((Path(__file__).parents[1] / "vectors").glob("*.json*")):
        text = path.read_text()
        for document in filter(None, text.split("\n")) if path.suffix == ".jsonl" else [text]:
            json.loads(document, object_hook=collect)
    for given in found:
        with contextlib.suppress(PubSubError):
            if len(str(expression_to_json(tree := expression_from_any(given)))) <= SEED_SIZE_MAX:
                yield tree


def _read_expression(data: bytes) -> None:
    form = Budget().run(_reader.form_of, data)
    outcome = Outcome(form.normal_form() if isinstance(form, NumberedForm) else form)
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(outcome), type=Outcome) == outcome


def _messages() -> list[bytes]:
    batches: list[Any] = [
        [{"a": 1, "b": ["x", 2.5]}, {"c": {"d": None}}],
        b'{"a": 1}\n{"b": "x"}',
        {"a": [1.5, None], "b": ["x", "yz"], "c": [[1], [2, 3]], "d": np.array([True, False])},
        {"b": np.array(["x", "yz"])},
        dict.fromkeys("abc", np.arange(3)),
    ]
    names = {"publisher": "p", "batch_id": "b"}
    sent = [publication_of(batch, Answer.HANDLES, False, names, 1 << 20, 100) for batch in batches]
    messages = [request_frames(Op.PUBLISH, "1", one.fields, one.buffers) for one in sent]
    messages += [
        multipart_frames(REQUESTS, messages[:2]),
        request_frames(Op.HELLO, "1", {"client": "c", "version": 1}),
        request_frames(Op.SUBSCRIBE, "1", {"items": [{"id": "a", "expr": "a = 1"}], "retained": 1}),
        request_frames(Op.UNSUBSCRIBE, "1", {"ids": ["a", "b"]}),
        request_frames(Op.LISTEN, "1", {"owner": "o", "durable": "d", "window": 5}),
        request_frames(Op.QUEUE, "1", {"action": "skip", "name": "q", "sequences": [1], "owner": "o"}),
        request_frames(Op.SEARCH, "1", {"text": "a b", "after": 1, "limit": 5}),
    ]
    return [FRAME_BREAK.join(frames) for frames in messages]


def _read_message(data: bytes) -> None:
    for request in _requests_of(list(data.split(FRAME_BREAK))):
        if isinstance(request, PubSubError):
            raise request
        if isinstance(request, PublishRequest):
            shape, frames, _ = _shapes.read(request.header.batch, request.header.sizes, request.buffers)
            decode_payload(shape.batch, shape.buffers(frames), EMPTY_SCHEMA, DEFAULT_LIMITS)
        else:
            check_request(request).read(request.header)


def _dialect_target(dialect: str, draw: Callable[[random.Random], str]) -> Target:
    return Target(
        lambda: [draw(random.Random(seed)).encode() for seed in range(100)],
        lambda data: _read_expression(
            orjson.dumps({"dialect": dialect, "filter": data.decode(errors="replace")})
        ),
    )


def _sns_subscription(rng: random.Random) -> str:
    scope = rng.choice(("MessageAttributes", "MessageBody"))
    return f'{{"FilterPolicy": {random_pattern(rng)}, "FilterPolicyScope": "{scope}", "TopicArn": "arn"}}'


def _service_bus_filter(rng: random.Random) -> str:
    own = ("user.a = sys.Label", "a IN (b, [c d], 1)", "a <> NULL", "EXISTS(user.a)", 'n / 2 = "b"')
    return f"{rng.choice(own)} {rng.choice(('AND', 'OR'))} {random_selector(rng, 1)}"


def _read_search(data: bytes) -> None:
    """Only a limit may refuse a text, and its patterns must compile too."""
    for syntax in ("simple", "full"):
        given = {
            "text": data.decode(errors="replace"),
            "fields": FIELDS,
            "stemmed": "english",
            "syntax": syntax,
        }
        written = orjson.dumps({"dialect": "search", "filter": given})
        try:
            form = _reader.normalised(orjson.loads(written))
            assert all(needles_of(one).needles for one in form.predicates if one.text_operator)
        except ExpressionError as error:
            raise AssertionError("a typed text was refused") from error
        list(search_findings(written))


TARGETS = {
    "protocol": Target(_messages, _read_message),
    "text": Target(
        lambda: [format_text(tree).encode() for tree in _vector_expressions()],
        lambda data: _read_expression(orjson.dumps(data.decode(errors="replace"))),
    ),
    "json": Target(
        lambda: [orjson.dumps(expression_to_json(tree)) for tree in _vector_expressions()], _read_expression
    ),
    "eventbridge": _dialect_target("eventbridge", random_pattern),
    "sns": _dialect_target("sns", _sns_subscription),
    "sql": _dialect_target("sql", random_selector),
    "servicebus": _dialect_target("servicebus", _service_bus_filter),
    "search": Target(
        lambda: [random_query(random.Random(seed), 2)[0].encode() for seed in range(100)], _read_search
    ),
}


def mutated(seeds: Sequence[list[bytes]], rng: random.Random) -> bytes:
    """Return a tokenised seed after a few edits, half of which tend to keep its syntax valid."""
    tokens, donor = list(rng.choice(seeds)), rng.choice(seeds)
    words = [at for at, token in enumerate(tokens) if len(token) > 1 or token.isalnum()] or [0]
    for _ in range(rng.choice((1, 1, 1, 2, 4))):
        at, edit = rng.randrange(len(tokens)), rng.randrange(8)
        if edit < 2:
            tokens[rng.choice(words)] = rng.choice(VALUES)
        elif edit < 4:
            tokens[rng.choice(words)] = rng.choice([one for one in donor if len(one) > 1] or donor)
        elif edit == 4:
            tokens[at] = b""
        elif edit == 5:
            tokens[at] = b"".join(tokens[at : at + rng.randint(1, 8)])[:100] * rng.choice((2, 2, 3, 200))
        elif edit == 6:
            tokens[at] += b"".join(donor[rng.randrange(len(donor)) :])
        else:
            cut = rng.randrange(len(tokens[at]) or 1)
            tokens[at] = tokens[at][:cut] + rng.randbytes(1) + tokens[at][cut + 1 :]
    return b"".join(tokens)


def _too_slow(*_: object) -> None:
    raise TimeoutError(f"more than {INPUT_CPU_S_MAX} s for one input")


def fuzz(target: Target, count: int, seed: int) -> Counter[str]:
    """Read `count` inputs and count their outcomes; an untyped error propagates with its input."""
    rng, outcomes = random.Random(seed), Counter[str]()
    seeds = [_TOKEN.findall(one) for one in target.seeds()]
    signal.signal(signal.SIGVTALRM, _too_slow)
    for _ in range(count):
        data = mutated(seeds, rng)
        signal.setitimer(signal.ITIMER_VIRTUAL, INPUT_CPU_S_MAX)
        try:
            outcomes[_outcome(target, data)] += 1
        except Exception as error:
            error.add_note(f"seed {seed}, input {data!r}")
            raise
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    return outcomes


def _outcome(target: Target, data: bytes) -> str:
    try:
        target.read(data)
    except PubSubError as error:
        orjson.dumps([str(error), error.to_dict()])  # it can be shown and sent
        return error.code
    return "accepted"


def main() -> None:
    """Fuzz the named targets, or all, under a memory cap."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", action="append", choices=list(TARGETS))
    parser.add_argument("--inputs", type=int, default=1_000_000)
    parser.add_argument("--memory-mb", type=int, default=1_024)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_DATA, (options.memory_mb << 20,) * 2)
    for name in options.target or TARGETS:
        outcomes = dict(fuzz(TARGETS[name], options.inputs, options.seed))
        peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
        print(
            f"{name}: {options.inputs} inputs, seed {options.seed}, peak {peak_mb} MB, {outcomes}", flush=True
        )


if __name__ == "__main__":
    main()
