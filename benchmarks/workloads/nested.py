"""NESTED: audit records with arrays of objects. Changing the order of random draws changes the workload."""

import json
import time
import uuid
from random import Random

from benchmarks.workloads.conditions import Draw, Event, Rule
from pubsub_cluster.papers.common.workloads.service import REGIONS


def words_of(rng: Random, count: int) -> list[str]:
    """Return distinct words made of 80 syllables."""
    syllables = [c + v for c in "bcdfghklmnprstvz" for v in "aeiou"]
    words: dict[str, None] = {}
    while len(words) < count:
        words["".join(rng.choices(syllables, k=rng.randint(3, 4))) + rng.choice("nrstx")] = None
    return list(words)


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
