"""Random edits and readings, and what a cluster's keyed queue makes of them."""

import itertools

QUEUE = "alarms"


def random_rule(rng, name):
    limit = rng.randrange(3, 8)
    return {
        "id": name,
        "owner": f"owner-{name}",
        "expr": rng.choice([f"celsius > {limit}", f"celsius > {limit} AND tags = 'a'"]),
        "clear_when": rng.choice([None, f"celsius < {limit - 1}", "tags = 'b' AND NOT celsius EXISTS"]),
        "enabled": rng.random() < 0.85,
        "metadata": {"limit": limit},
    }


class History:
    """`told` has the event id, the rule's id and owner, and the state of each message; -1 for no event."""

    def __init__(self, client, rng, rule_count=8, room_count=5, **settings):
        self.client, self.rng, self.room_count = client, rng, room_count
        self.rules, self.told, self.numbers = {}, [], itertools.count()
        self.names = [f"r{n}" for n in range(rule_count)]
        client.queue_put(QUEUE, **settings)
        self.rules = {name: random_rule(rng, name) for name in self.names}
        client.subscribe_many(self.rules.values())

    def edit(self, count):
        for name in self.rng.choices(self.names, k=count):
            rule = random_rule(self.rng, name)
            if name in self.rules and self.rng.random() < 0.3:
                self.client.unsubscribe(self.rules.pop(name)["id"])
                continue
            if name in self.rules and self.rng.random() < 0.5:
                rule["expr"] = self.rng.choice(["{}", "({})"]).format(self.rules[name]["expr"])
            self.client.subscribe_many([rule], replace=True)
            self.rules[name] = rule

    def readings(self, count, is_tidy=False):
        """Unless `is_tidy`, some are late or lack a time."""
        rng = self.rng
        return [
            {
                "event_id": n,
                "room": rng.choice([*range(self.room_count), None]),
                "time": (time := n if is_tidy else rng.choice([n, n, n, n - 20, None])),
                "clock": 1_600_000_000 + (time or n),
                "celsius": rng.choice([*range(10), None]),
                "tags": rng.sample("abc", 2),
            }
            for n in itertools.islice(self.numbers, count)
        ]

    def publish(self, events, **options):
        self.client.publish(events, **options)
        self.receive()
        return events

    def receive(self, wait_s=0):
        """On a real clock, the alarms of a removed rule are cleared in the background."""
        while items := self.client.queue_receive(QUEUE, max=1_000, wait_s=wait_s):
            self.told += [
                (one.event.get("event_id", -1), name, one.owner, one.state or "matched")
                for one in items
                for name in one.ids
            ]
            self.client.queue_ack(QUEUE, items)
        self.told.sort()


def told_in(rows):
    return sorted(
        (-1 if row["event_id"] is None else int(row["event_id"]), row["id"], row["owner"], row["state"])
        for row in rows
        if not row.get("reject")
    )


START_S = 1_600_000_000
WITH_GAPS = [
    "x > 5", "x > 8", "x <= 1.5", "NOT (x > 4)", "s = 'b'", "x - celsius > 1", "x > celsius", "x IS NOT NULL",
    "x > 3 AND celsius > 4", "x > 7 OR celsius > 7", "s = 'a' AND x > 2", "s = 'a' AND x > 7",
    "s = 'a' OR x > 7", "celsius = 2 OR celsius > 7", "x / (celsius - 1) > 1", "x / (celsius - 2) > 1",
    "ANY tags (@ = 'a')",
]  # fmt: skip
WITH_CLEAR_WHEN = {
    "x >= 5": "x < 2.5", "x > 4": "x < celsius", "s != 'a'": "s = ''", "x > 2": "x IS NULL",
    "x > 6": "x != 7", "x BETWEEN 2 AND 8": "s LIKE 'a*' AND celsius IN (1, 2, 3)",
    "x > 1": "NOT (celsius >= 2)", "x > 3": "x - 0.1 * celsius <= 0.3", "celsius > 6": "x % 0.3 = 0",
    "celsius > 5": "10 / (x - 0.6) > celsius",
}  # fmt: skip


def random_case(rng, count, now_s=START_S, is_tidy=False):
    """Return rules, of which some begin or end among the events, and readings in the order of their times.

    Unless `is_tidy`, `x` also has values that only JSON can have in one column.
    """
    events = []
    for n in range(count):
        now_s += rng.choice([0, 1, 2, 3, 3, 9, 14, 30 * (n % 7 == 0)])
        x = rng.choice([rng.randrange(100) / 10, rng.randrange(10) / 10, rng.random() * 10, 5.0, 7.0])
        others = [None] if is_tidy else [None, str(x), "N/A", [], [x], [x, 9], True, {"a": 1}, 2**70 + n]
        event = {"event_id": n, "room": rng.choice([1, 1, 1, 2, 2, 3, None]), "time": now_s}
        event |= {
            "x": rng.choice(others) if rng.random() < 0.25 else x,
            "s": rng.choice(["a", "b", "abc", None]),
        }
        events.append(event | {"celsius": rng.choice([*range(10), 9, 9, None]), "tags": rng.sample("abc", 2)})
    rules = [random_rule(rng, f"r{n}") for n in range(8)]
    for rule in rules[:4]:
        first, last = sorted(rng.sample(sorted({one["time"] * 10**6 for one in events}), 2))
        rule |= {"valid_from": first, "valid_until": last}
    ends = [*dict.fromkeys(WITH_GAPS).items(), *WITH_CLEAR_WHEN.items()]
    rules += [{"id": f"e{n}", "owner": "ann", "expr": a, "clear_when": b} for n, (a, b) in enumerate(ends)]
    return rules, events
