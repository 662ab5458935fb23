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
        while items := self.client.queue_receive(QUEUE, max=1_000):
            self.told += [
                (one.event.get("event_id", -1), name, one.owner, one.state or "matched")
                for one in items
                for name in one.ids
            ]
            self.client.queue_ack(QUEUE, items)
        self.told.sort()
        return events


def told_in(rows):
    return sorted(
        (-1 if row["event_id"] is None else int(row["event_id"]), row["id"], row["owner"], row["state"])
        for row in rows
    )
