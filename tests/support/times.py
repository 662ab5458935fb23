"""Random rules and events about a few instants, each in many spellings, so that most comparisons are ties."""

import json
import random
from datetime import UTC, datetime, timedelta, timezone

from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_form import parse_text

MIDNIGHT = datetime(2026, 3, 5, tzinfo=UTC)
STEPS = [timedelta(microseconds=us) for us in (0, 0, 0, 1, -1, 500_000, 60 * 10**6, -7_200 * 10**6)]
UNORDERED = ["never", "2026-03-05T10", "2026-03-05!"]
OTHER_TEXTS = [*UNORDERED, "", "2026-03-05", "2026-03-04", "2027"]
SIGNS = ["=", "!=", "<", "<=", ">", ">="]


def time_text(draw):
    moment = MIDNIGHT + draw.choice(STEPS)
    zone = timezone(timedelta(minutes=draw.choice([0, 0, 120, -300, 330])))
    precision = "microseconds" if moment.microsecond else draw.choice(["minutes", "seconds", "milliseconds"])
    text = moment.astimezone(zone).isoformat(draw.choice("TT "), precision)
    return text.replace("+00:00", draw.choice(["Z", "", "+00:00", " UTC", "+00"]))


def text(draw):
    return time_text(draw) if draw.random() < 0.8 else draw.choice(OTHER_TEXTS)


def condition(draw, names):
    name, other, sign = draw.choice(names), draw.choice(names), draw.choice(SIGNS)
    start = text(draw)
    confirmation = "STRING " * (start in UNORDERED)
    members = ", ".join(repr(text(draw)) for _ in range(draw.randrange(1, 4)))
    return draw.choice(
        [
            f"{name} {sign} {time_text(draw)!r}",
            f"{name} {sign} {time_text(draw)!r}",
            f"{name} {sign} TIMESTAMP '2026-03-05'",
            f"{name} BETWEEN {confirmation}{start!r} AND {time_text(draw)!r}",
            f"{name} IN ({members})",
            f"{name} NOT IN ({members})",
            f"{name} {sign} `{other}`",
            f"{name} PREFIX '2026-03-05'",
            f"{name} = {time_text(draw)!r} IGNORE CASE",
        ]
    )


def rule(draw):
    one, other = condition(draw, ["a", "b"]), condition(draw, ["a", "b"])
    inner = condition(draw, ["t", "u"])
    return draw.choice(
        [
            one,
            one,
            f"NOT {one}",
            f"n = {draw.randrange(3)} AND {one}",
            f"{one} AND {other}",
            f"{one} OR {other}",
            f"({one} AND n * 2 > 1) OR ({other} AND n * 3 < 1)",
            f"ANY items ({inner})",
            f"ALL items ({inner} OR {condition(draw, ['t', 'u'])})",
            f"a[0] {draw.choice(SIGNS)} b[0]",
        ]
    )


def event(draw, is_flat):
    def value():
        if is_flat or draw.random() < 0.7:
            return text(draw) if draw.random() < 0.9 else None
        return draw.choice([[text(draw), text(draw)], [text(draw), 5], 1772668800000000, True])

    items = {} if is_flat else {"items": [{"t": value(), "u": value()} for _ in range(draw.randrange(3))]}
    return {"a": value(), "b": value(), "n": draw.randrange(3), **items}


def workload(seed, is_flat=False, schema=EMPTY_SCHEMA, rule_count=300):
    """Return subscriptions, events, and the ids that each event matches."""
    draw, naive = random.Random(seed), NaiveMatcher(schema)
    items = [{"id": str(number), "expr": rule(draw)} for number in range(rule_count)]
    for item in items:
        naive.subscribe(item["id"], parse_text(item["expr"]))
    events = [event(draw, is_flat) for _ in range(60)]
    if schema is not EMPTY_SCHEMA:  # only the declared attribute needs values of its domain
        events = [{**one, "b": text(draw)} for one in events]
    return items, events, [sorted(naive.match(one)) for one in events]


def documents(events):
    """Return JSON texts. Some repeat a key, which the scanner leaves to Python."""
    texts = [json.dumps(one) for one in events]
    return [(f'{{"n": 9, {one[1:]}' if at % 5 == 0 else one).encode() for at, one in enumerate(texts)]
