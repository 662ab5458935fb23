"""The comparison's workloads. Changing the order of random draws changes the rules and events."""

from __future__ import annotations

import functools
import itertools
import json
import re
import time
import uuid
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from pubsub_cluster.benchmarks.peers.fetch import webhook_payloads
from pubsub_cluster.benchmarks.peers.oracle import leaves
from pubsub_cluster.benchmarks.peers.rules import Rule

Event = dict[str, Any]
REGIONS = [f"{area}-{side}-1" for area in ("ap", "eu", "sa", "us") for side in ("east", "west")]
LEVELS = ["debug", "info", "warn", "error", "fatal"]
REPOSITORY = "repository.full_name"
ROUTING_FIELDS = re.compile(
    r"ref|ref_type|sender\.(login|type)|organization\.login|installation\.id|label\.name"
    r"|repository\.(private|language|default_branch)|release\.prerelease|review\.state"
    r"|(issue|pull_request)\.(state|user\.login|labels\.name)|pull_request\.(draft|base\.ref)"
    r"|(check_run|check_suite|workflow_run|workflow_job)\.conclusion"
)
ALL_FIELDS = re.compile(r"[\w.]+")


class Draw(NamedTuple):
    """Rules, and functions that draw a further rule or an event given its number."""

    rules: list[Rule]
    rule: Callable[[int], Rule]
    event: Callable[[int], Event]


class Workload(NamedTuple):
    """A generator with its usual number of rules and the events in a round of batches."""

    draw: Callable[[Random, int], Draw]
    rules: int = 100_000
    events: int = 16_000


def words_of(rng: Random, count: int) -> list[str]:
    """Return distinct words made of 80 syllables."""
    syllables = [c + v for c in "bcdfghklmnprstvz" for v in "aeiou"]
    words: dict[str, None] = {}
    while len(words) < count:
        words["".join(rng.choices(syllables, k=rng.randint(3, 4))) + rng.choice("nrstx")] = None
    return list(words)


def w0(rng: Random, count: int) -> Draw:
    """32 integers in 1..35; five equalities, two on fixed attributes. Every tenth event fits a rule."""
    names = [f"a{i:02d}" for i in range(32)]

    def rule(_: int) -> Rule:
        return [(name, "=", rng.randint(1, 35)) for name in names[:2] + sorted(rng.sample(names[2:], 3))]

    rules = [rule(number) for number in range(count)]

    def event(number: int) -> Event:
        made = dict(zip(names, rng.choices(range(1, 36), k=32), strict=True))
        if number % 10 == 0:
            made.update((name, value) for name, _, value in rng.choice(rules))
        return made

    return Draw(rules, rule, event)


def service(rng: Random, count: int) -> Draw:
    """service = S, two of five levels, not one region; flat events of 300 bytes; 10 matches at 100,000."""
    services, words = [f"svc-{i:04d}" for i in range(3_500)], words_of(rng, 200)

    def rule(_: int) -> Rule:
        return [
            ("service", "=", rng.choice(services)),
            ("level", "in", rng.sample(LEVELS, 2)),
            ("region", "not in", [rng.choice(REGIONS)]),
        ]

    rules = [rule(number) for number in range(count)]

    def event(_: int) -> Event:
        return {
            "service": rng.choice(services),
            "level": rng.choice(LEVELS),
            "region": rng.choice(REGIONS),
            "host": f"node-{rng.randrange(500)}",
            "trace": f"{rng.getrandbits(128):032x}",
            "message": " ".join(rng.choices(words, k=18)),
        }

    return Draw(rules, rule, event)


def nested(rng: Random, count: int, same_element: bool = False) -> Draw:
    """Audit records of 1 KB; four kinds of rule, each for one of 2,000 accounts."""
    accounts = [f"acct-{rng.randrange(10**12):012d}" for _ in range(2_000)]
    sources = [f"{name}.example" for name in ("storage", "compute", "identity", "queue", "keys")]
    actions = [
        v + n for v in ("Get", "Put", "Delete", "List") for n in ("Object", "Policy", "Key", "Role", "Tag")
    ]
    folders, teams = words_of(rng, 12), words_of(rng, 10)
    kinds = ["Bucket", "Object", "Role", "Key", "Queue", "Volume", "Image", "Table"]

    def rule(number: int) -> Rule:
        account = rng.choice(accounts)
        if number % 4 == 0:
            rest: Rule = [
                ("source", "=", rng.choice(sources)),
                ("detail.eventName", "in", rng.sample(actions, 3)),
            ]
        elif number % 4 == 1:
            rest = [
                ("detail.request.key", "prefix", f"{account[-6:]}/{rng.choice(folders)}/"),
                ("region", "in", rng.sample(REGIONS, 4)),
            ]
        elif number % 4 == 2:
            low = rng.randrange(3_600) / 4
            rest = [("detail.metrics.latencyMs", "range", (low, low + rng.randrange(40, 400) / 4))]
        elif same_element:
            tag = {"key": rng.choice(("owner", "project")), "value": rng.choice(teams)}
            rest = [
                ("detail.tags", "element", tag),
                ("detail.identity.session.team", "not in", rng.sample(teams, 2)),
            ]
        else:
            rest = [
                ("detail.resources.type", "=", rng.choice(kinds)),
                ("source", "=", rng.choice(sources)),
                ("detail.identity.session.team", "not in", rng.sample(teams, 2)),
            ]
        return [("account", "=", account), *rest]

    def unique() -> str:
        return str(uuid.UUID(int=rng.getrandbits(128)))

    def event(number: int) -> Event:
        account = rng.choice(accounts)
        return {
            "id": unique(),
            "source": rng.choice(sources),
            "account": account,
            "region": rng.choice(REGIONS),
            "time": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1_770_000_000 + number)),
            "detail": {
                "eventName": rng.choice(actions),
                "requestId": unique(),
                "readOnly": rng.random() < 0.5,
                "sourceIp": f"192.0.2.{rng.randrange(256)}",
                "errorCode": None,
                "userAgent": f'tool/2.{rng.randrange(40)} (C:\\Tools\\sync.exe; "caf\u00e9")',
                "identity": {
                    "type": "AssumedRole",
                    "principal": f"P{rng.getrandbits(64):016X}",
                    "session": {
                        "team": rng.choice(teams),
                        "mfa": rng.random() < 0.3,
                        "ageS": rng.randrange(3_600),
                    },
                },
                "request": {
                    "key": f"{account[-6:]}/{rng.choice(folders)}/{rng.getrandbits(64):016x}.json",
                    "policy": json.dumps({"effect": "allow", "actions": rng.sample(actions, 2)}) + "\n",
                },
                "resources": [
                    {"type": kind, "name": f"res:{account}:{rng.getrandbits(48):012x}"}
                    for kind in rng.sample(kinds, rng.randint(2, 4))
                ],
                "tags": [{"key": key, "value": rng.choice(teams)} for key in ("owner", "project")],
                "metrics": {
                    "latencyMs": round(rng.random() * 1_000, 3),
                    "bytes": rng.randrange(1 << 24),
                    "cost": round(0.01 + rng.random(), 5),
                },
            },
        }

    return Draw([rule(number) for number in range(count)], rule, event)


def text(rng: Random, count: int) -> Draw:
    """Unique messages of 200 bytes; 50 % contains, 25 % ``*one*two*``, 25 % suffix, over 50,000 words."""
    words = words_of(rng, 50_000)

    def rule(number: int) -> Rule:
        one, two = rng.sample(words, 2)
        kind = [("contains", one), ("contains", one), ("like", f"*{one}*{two}*"), ("suffix", f"/{one}.log")]
        return [("message", *kind[number % 4])]

    rules = [rule(number) for number in range(count)]
    patterns = [one[0][2].split("*")[1:3] for one in rules[2::4]]

    def event(number: int) -> Event:
        chosen = rng.choices(words, k=24)
        if number % 10 == 0:
            chosen[2], chosen[9] = rng.choice(patterns)
        end = f" /{rng.choice(words)}.log"
        start = f"{rng.getrandbits(64):016x} " + " ".join(chosen)
        return {"level": rng.choice(LEVELS), "message": start[: 200 - len(end)] + end}

    return Draw(rules, rule, event)


def word_alerts(rng: Random, count: int) -> Draw:
    """Listings of 30 words, of 50,000 with Zipf's frequencies; 25 % one word, 50 % two, 25 % three.

    No alert has one of the 100 most frequent words. Every fifth listing has the words of some alert, in every
    other case in reverse order.
    """
    words = words_of(rng, 50_000)
    searched, weights = words[100:], list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))

    def rule(number: int) -> Rule:
        return [("text", "words", " ".join(rng.sample(searched, (1, 2, 2, 3)[number % 4])))]

    rules = [rule(number) for number in range(count)]

    def event(number: int) -> Event:
        chosen = rng.choices(words, cum_weights=weights, k=30)
        if number % 5 == 0:
            planted = rng.choice(rules)[0][2].split()[:: -1 if number % 10 else 1]
            chosen[10 : 10 + len(planted)] = planted
        sentences = (" ".join(chosen[first : first + 12]).capitalize() for first in range(0, 30, 12))
        return {"price": rng.randrange(1_000), "text": ". ".join(sentences) + "."}

    return Draw(rules, rule, event)


def webhooks(fields: re.Pattern[str], rng: Random, count: int) -> Draw:
    """Real GitHub payloads. A rule takes a repository, the action and one of `fields` from one payload.

    The payloads name only 13 repositories, so each would match thousands of rules. One rule in 1,000
    therefore keeps its repository, and the others get one of 5,000 generated names.
    """
    payloads = webhook_payloads()
    others = [f"{word}/{word[::-1]}" for word in words_of(rng, 5_000)]
    sources = [
        (
            payload,
            [
                (path, "=", value)
                for path, value in leaves(payload)
                if fields.fullmatch(path) and path not in (REPOSITORY, "action") and len(str(value)) <= 100
            ],
        )
        for payload in payloads
        if "repository" in payload
    ]

    def rule(number: int) -> Rule:
        payload, conditions = rng.choice(sources)
        repository = rng.choice(others) if number % 1_000 else payload["repository"]["full_name"]
        action = [("action", "=", payload["action"])] if "action" in payload else []
        return [(REPOSITORY, "=", repository), *action, rng.choice(conditions)]

    return Draw([rule(number) for number in range(count)], rule, lambda _: rng.choice(payloads))


WORKLOADS = {
    "W0": Workload(w0),
    "SERVICE": Workload(service),
    "NESTED": Workload(nested),
    "EVENTBRIDGE": Workload(functools.partial(nested, same_element=True)),
    "TEXT": Workload(text, rules=20_000),
    "WORDS": Workload(word_alerts, rules=50_000),
    "WEBHOOKS": Workload(functools.partial(webhooks, ROUTING_FIELDS), events=4_000),
    "WEBHOOKS-WIDE": Workload(functools.partial(webhooks, ALL_FIELDS), events=4_000),
}
