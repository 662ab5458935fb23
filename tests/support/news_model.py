"""What a queue with a key or a cooldown must deliver, one event at a time."""

import math


class NewsModel:
    def __init__(self, key=None, cooldown_s=0, key_ttl_s=30 * 86_400, digest_s=0, **_):
        self.key, self.cooldown_s, self.ttl_s, self.is_digest = key, cooldown_s, key_ttl_s, digest_s > 0
        self.matching, self.seen, self.told = {}, {}, {}
        self.waiting, self.digest = [], {}  # the second by key: an event's number, and its rules

    def take(self, event, rules, now_s):
        key = event.get(self.key)
        if key is None or now_s > self.seen.get(key, -math.inf) + self.ttl_s:
            self.matching[key] = [rule for _, rule in self.digest.get(key, ())]
        held = [rule for _, rule in self.digest.pop(key, ())]
        for rule in set(held) - set(rules):
            del self.told[key, rule]
        started = [rule for rule in rules if rule not in self.matching[key]]
        news = [rule for rule in started if now_s >= self.told.get((key, rule), -math.inf) + self.cooldown_s]
        self.told |= {(key, rule): now_s for rule in news}
        self.matching[key], self.seen[key] = rules, now_s
        if self.is_digest and key is not None:
            self.digest[key] = [(event["n"], rule) for rule in rules if rule in news + held]
        else:
            self.waiting += [(event["n"], rule) for rule in news]

    def drain(self):
        found = sorted([*self.waiting, *(one for own in self.digest.values() for one in own)])
        self.waiting, self.digest = [], {}
        return found
