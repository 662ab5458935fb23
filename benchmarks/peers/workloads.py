"""The comparison's workloads. Changing the order of random draws changes the rules and events."""

import functools
import itertools
import re
from collections.abc import Callable
from random import Random
from typing import NamedTuple

from benchmarks.peers import news
from benchmarks.peers.fetch import user_agents, webhook_payloads
from benchmarks.peers.regex_driver import ATTRIBUTE
from benchmarks.peers.searches import SearchOracle
from benchmarks.workloads.conditions import Draw, Event, Rule
from benchmarks.workloads.from_arrays import service, w0
from benchmarks.workloads.marketplace import listing, saved_search
from benchmarks.workloads.nested import nested, words_of
from benchmarks.workloads.oracle import Oracle, leaves

LEVELS = ["debug", "info", "warn", "error", "fatal"]
REPOSITORY = "repository.full_name"
ROUTING_FIELDS = re.compile(
    r"ref|ref_type|sender\.(login|type)|organization\.login|installation\.id|label\.name"
    r"|repository\.(private|language|default_branch)|release\.prerelease|review\.state"
    r"|(issue|pull_request)\.(state|user\.login|labels\.name)|pull_request\.(draft|base\.ref)"
    r"|(check_run|check_suite|workflow_run|workflow_job)\.conclusion"
)
ALL_FIELDS = re.compile(r"[\w.]+")


class Workload(NamedTuple):
    """A generator with its usual number of rules and the events in a round of batches and of single calls."""

    draw: Callable[[Random, int], Draw]
    rules: int = 100_000
    events: int = 16_000
    singles: int = 2_000
    oracle: type[Oracle] = Oracle
    jvm_warm_up_factor: int = 4  # its compiler is still running when the other systems are warm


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


def marketplace(rng: Random, count: int) -> Draw:
    """The saved searches of ``benchmarks.service``: words, categories, a highest price and a distance."""

    def rule(_: int) -> Rule:
        return [("", "search", saved_search(rng))]

    return Draw(list(map(rule, range(count))), rule, lambda _: listing(rng))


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


def _skewed(rng: Random, size: int) -> int:
    """Return a rank below `size`; the first is a hundred times as likely as the last."""
    return int(size / 100 * (101 ** rng.random() - 1))


def ads(rng: Random, count: int) -> Draw:
    """Campaigns with 3 to 100 audience segments, countries, devices, a bid and sites or segments to avoid.

    A bid request has 100 segments. There are 100 segments per campaign, so the matches do not grow with them.
    """
    countries, devices = [f"C{i:02d}" for i in range(20)], ["phone", "tablet", "desktop", "tv"]
    sites = [f"{word}.example" for word in words_of(rng, 5_000)]

    def segments(length: int) -> list[str]:
        return [f"s{rank}" for rank in sorted({_skewed(rng, 100 * count) for _ in range(length)})]

    def rule(number: int) -> Rule:
        blocked = sorted({sites[_skewed(rng, len(sites))] for _ in range(10)})
        return [
            ("audience", "in", segments(3 + _skewed(rng, 98))),
            ("country", "in", sorted({countries[_skewed(rng, 20)] for _ in range(3)})),
            ("device", "in", rng.sample(devices, 2)),
            ("floor", "range", (0, rng.randrange(2, 20) / 4)),
            ("site", "not in", blocked) if number % 2 else ("audience", "none of", segments(5)),
        ]

    rules = [rule(number) for number in range(count)]

    def event(_: int) -> Event:
        return {
            "id": f"{rng.getrandbits(64):016x}",
            "country": countries[_skewed(rng, 20)],
            "device": rng.choice(devices),
            "floor": round(rng.lognormvariate(0, 0.7), 2),
            "site": sites[_skewed(rng, len(sites))],
            "audience": segments(100),
        }

    return Draw(rules, rule, event)


def log_alerts(rng: Random, count: int) -> Draw:
    """A service, three of five levels and a regular expression; five rules per service, unique messages."""
    words, services = words_of(rng, 1_000), max(count // 5, 1)

    def word() -> str:
        return words[_skewed(rng, len(words))]

    def rule(number: int) -> Rule:
        one, two = word(), word()
        patterns = (
            rf"{one}.*{two}",
            rf"\b({one}|{two})\b",
            rf"status=5\d\d .*{one}",
            rf"(?i){one} .*took \d{{4,}} ms",
        )
        return [
            ("service", "=", f"svc-{_skewed(rng, services)}"),
            ("level", "in", rng.sample(LEVELS, 3)),
            ("message", "matches", patterns[number % 4]),
        ]

    rules = [rule(number) for number in range(count)]

    def event(_: int) -> Event:
        status, prose = rng.choice((200, 200, 200, 404, 503)), " ".join(word() for _ in range(14))
        return {
            "service": f"svc-{_skewed(rng, services)}",
            "level": rng.choice(LEVELS),
            "host": f"node-{rng.randrange(500)}",
            "message": f"status={status} {prose} took {_skewed(rng, 20_000)} ms",
        }

    return Draw(rules, rule, event)


def agents(rng: Random, count: int, length_max: int = 10_000) -> Draw:
    """The real patterns of uap-core, one per rule, on its user agents. Further rules name invented clients.

    A run of five rounds times no user agent twice, because an `Engine` caches what it finds in a string.
    """
    patterns, texts = user_agents()
    patterns = [pattern for pattern in patterns if len(pattern) <= length_max]
    rng.shuffle(texts)

    def rule(number: int) -> Rule:
        pattern = patterns[number] if number < len(patterns) else rf"(Client{number})/(\d+)\.(\d+)"
        return [(ATTRIBUTE, "matches", pattern)]

    return Draw(list(map(rule, range(count))), rule, lambda number: {ATTRIBUTE: texts[number % len(texts)]})


_NEWS = Workload(news.draw, 20_000, news.ARTICLES, news.ARTICLES, news.NewsOracle, jvm_warm_up_factor=20)
WORKLOADS = {
    "W0": Workload(w0),
    "SERVICE": Workload(service),
    "NESTED": Workload(nested),
    "EVENTBRIDGE": Workload(functools.partial(nested, same_element=True)),
    "TEXT": Workload(text, rules=20_000),
    "WORDS": Workload(word_alerts, rules=50_000),
    "MARKETPLACE": Workload(
        marketplace, events=4_000, singles=1_000, oracle=SearchOracle, jvm_warm_up_factor=20
    ),
    "NEWS": _NEWS,
    "NEWS-BOOLEAN": _NEWS._replace(draw=functools.partial(news.draw, is_boolean=True), rules=378),
    "WEBHOOKS": Workload(functools.partial(webhooks, ROUTING_FIELDS), events=4_000),
    "WEBHOOKS-WIDE": Workload(functools.partial(webhooks, ALL_FIELDS), events=4_000),
    "ADS": Workload(ads, rules=10_000, events=2_000, singles=500),
    "LOGS": Workload(log_alerts, rules=10_000, events=4_000, singles=1_000),
    "AGENTS": Workload(agents, rules=1_257, events=1_500, singles=500),
    "AGENTS-SHORT": Workload(functools.partial(agents, length_max=30), rules=337, events=1_500, singles=500),
}
