"""Measure `pubsub-cluster match` with Sigma rules on one core, against baselines.

    python -m benchmarks.matching.sigma RULES.zip EVENTS-FOLDER [--passes N] [--without RIVAL]

A timed pass reads, decodes and matches all archives, and each line must match its recorded rule ids. The
floor only reads and decodes. Baselines run in the same process on a subset: every n-th event for the naive
matcher, one file for SQLite. Ratios are per event. Growth is the time with ten variants of every rule.
Memory and total command time are measured in a fresh process.
"""

import random
import statistics
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from benchmarks.matching.sigma_naive import NaiveRules, from_text, read_events
from benchmarks.matching.sigma_sqlite import GATE, SqliteRun, queries_of
from pubsub_cluster.embedded import Engine
from pubsub_cluster.file_matching.detector import Detector
from pubsub_cluster.file_matching.matching import EngineMatcher
from pubsub_cluster.file_matching.rules import BookRule, RuleBook, read_book
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.record import ROOT
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)
from pubsub_cluster.readers import BadLine, Reader, parse_line
from pubsub_cluster.sigma_rules.rules import load_rules

FROZEN = ROOT / "tests" / "data" / "sigma-matches.txt"
SEED = 1
VARIANTS = 10
NAIVE_STEP = 200
TARGETS = {
    "rules loaded of those that apply": ">= 0.995",
    "load and build": "<= 5",
    "events, from the archives": ">= 30,000",
    f"time with {VARIANTS} x the rules / with them": "<= 3",
    "command, peak memory": "<= 300",
}
RUN = """
import sys
from pubsub_cluster.cli.main import run
code = run()
with open("/proc/self/status") as status:
    sys.stderr.write(next(line for line in status if line.startswith("VmHWM")))
sys.exit(code)
"""
LETTERS = "abcdefghijklmnopqrstuvwxyz"
_VARIED = frozenset({Operator.EQ, Operator.IN, Operator.PREFIX, Operator.SUFFIX, Operator.CONTAINS})


class Pass(NamedTuple):
    """One pass over all archives: seconds of loading and building, seconds of matching, events, matches."""

    load_s: float
    match_s: float
    event_count: int
    matches: dict[tuple[str, int], set[str]]


def timed_pass(book: RuleBook, archives: Sequence[str]) -> Pass:
    """Load the rules into a new engine and match all events of the archives."""
    watch = Stopwatch()
    bad: list[BadLine] = []
    detector = Detector(book.expressions, EngineMatcher(Engine(), book), bad.append, book.form({}))
    load_s, watch = watch.wall_s(), Stopwatch()
    matches = {}
    for block in Reader(archives, on_bad=bad.append).blocks():
        for found in detector.matches_of(block):
            matches[block.file, found.line] = {book.rules[at].id for at in found.rules}
    match_s = watch.wall_s()
    assert not bad, bad[0]
    return Pass(load_s, match_s, detector.tally.event_count, matches)


def floor_s(archives: Sequence[str]) -> float:
    """Time reading and decoding alone."""
    watch = Stopwatch()
    for block in Reader(archives, on_bad=lambda bad: None).blocks():
        for line in block.lines:
            parse_line(line)
    return watch.wall_s()


def variants(book: RuleBook, count: int, seed: int) -> RuleBook:
    """Return the rules with `count` - 1 variants of each: one letter of every text constant is changed."""
    draw = random.Random(seed)
    rules, expressions = list(book.rules), list(book.expressions)
    for number in range(1, count):
        for rule, expression in zip(book.rules, book.expressions, strict=True):
            rules.append(BookRule(f"{rule.id}-{number}", rule.title, rule.level, rule.tags, rule.where))
            expressions.append(_varied(expression, draw))
    return RuleBook(rules, expressions, [], [], book.is_sigma)


def _varied(expression: Expression, draw: random.Random) -> Expression:
    if isinstance(expression, Not):
        return Not(_varied(expression.child, draw))
    if isinstance(expression, And | Or):
        return type(expression)(tuple(_varied(child, draw) for child in expression.children))
    if not isinstance(expression, Atom):
        return expression
    if expression.operator not in _VARIED or expression.attribute in GATE or expression.other is not None:
        return expression
    if isinstance(expression.value, tuple):
        return replace(
            expression,
            value=tuple(v if not isinstance(v, str) else _other(v, draw) for v in expression.value),
        )
    value = expression.value
    return replace(expression, value=_other(value, draw)) if isinstance(value, str) else expression


def _other(text: str, draw: random.Random) -> str:
    places = [i for i, char in enumerate(text) if char.isalpha()]
    if not places:
        return text
    place = draw.choice(places)
    return text[:place] + draw.choice(LETTERS) + text[place + 1 :]


def naive_us(rules_path: Path, archives: Iterable[Path], step: int) -> tuple[float, float, int]:
    """Time the naive matcher on one event in `step`.

    Returns
    -------
    us_per_event : float
        With every rule tested on every event.
    gated_us_per_event : float
        With one test per log source first.
    event_count : int
    """
    rules = [rule for rule in load_rules([rules_path]).rules if rule.logsource.product == "windows"]
    naive, gated = NaiveMatcher(), NaiveRules(rules)
    for rule in rules:
        naive.subscribe(rule.id, rule.expression)
    events = [event for i, event in enumerate(read_events(archives)) if i % step == 0]
    frozen = _frozen()
    times_us = []
    for match in (naive.match_canonical, gated.match):
        watch = Stopwatch()
        found = [match(event.values) for event in events]
        times_us.append(1e6 * watch.wall_s() / len(events))
        for event, matched in zip(events, found, strict=True):
            assert set(matched) == frozen.get((event.file, event.line), set())
    return times_us[0], times_us[1], len(events)


def sqlite_us(rules_path: Path, archive: Path) -> tuple[float, int, float]:
    """Time one query per rule over one file, including the creation of its table.

    Returns
    -------
    us_per_event : float
    event_count : int
    convert_s : float
        Seconds to convert the rules, which `us_per_event` excludes.
    """
    queries = queries_of(rules_path, load_rules([rules_path]).rules)
    events = list(read_events([archive]))
    watch = Stopwatch()
    SqliteRun(queries).answers(events)
    seconds = watch.wall_s()
    return 1e6 * seconds / len(events), len(events), queries.convert_s


def _frozen() -> dict[tuple[str, int], set[str]]:
    """Return the ids of the rules that hold, by file and line."""
    found: dict[tuple[str, int], set[str]] = {}
    for (rule_id, file), lines in from_text(FROZEN.read_text()).items():
        for line in lines:
            found.setdefault((file, line), set()).add(rule_id)
    return found


def command(rules_path: Path, archives: Sequence[str]) -> tuple[float, float]:
    """Run the command in a fresh process; return its seconds and its peak memory in MB.

    The process reports its own peak, because the figure a parent gets includes the parent's size.
    """
    watch = Stopwatch()
    arguments = ["match", "--rules", str(rules_path), *archives]
    done = subprocess.run([sys.executable, "-c", RUN, *arguments], check=True, capture_output=True, text=True)
    return watch.wall_s(), int(done.stderr.split()[-2]) * 1024 / 1e6


def measure(rules_path: Path, folder: Path, passes: int, without: Sequence[str]) -> Results:
    """Measure all parts but those in `without`."""
    paths = sorted(folder.glob("*.zip"))
    archives = [str(path) for path in paths]
    expected = _frozen()
    watch = Stopwatch()
    load_rules([rules_path])  # bypasses the cache
    parse_s = watch.wall_s()
    book = read_book([rules_path])
    # As in `match`, where the other rules have an index of their own.
    book = book.only([i for i, rule in enumerate(book.rules) if rule.logsource.product == "windows"])
    applicable = len(book.rules) + len(book.refused)
    timed_pass(book, archives[:1])
    results = Results("SIGMA", len(book.rules), SEED, TARGETS)

    def match_s() -> float:
        done = timed_pass(book, archives)
        assert done.matches == expected, f"the matches differ from {FROZEN}"
        results.add("load and build", "s", done.load_s)
        results.add("events, from the archives", "events/s", done.event_count / done.match_s)
        results.add("events", "", done.event_count)
        return done.match_s

    seconds = alternate({"floor": lambda: floor_s(archives), "match": match_s}, passes)
    median_s = statistics.median(seconds["match"])
    match_us = 1e6 * median_s / results.values["events", ""][0]
    results.add_ratio("time of match / reading and decoding alone", seconds["match"], seconds["floor"])
    results.add("rules loaded of those that apply", "", len(book.rules) / applicable)
    results.add("parsing and translating the rules", "s", parse_s)
    results.add("matches", "", sum(map(len, expected.values())))
    if "naive" not in without:
        naive, gated, count = naive_us(rules_path, paths, NAIVE_STEP)
        results.add(f"time of naive / match, {count:,} events", "", naive / match_us)
        results.add(f"time of naive behind log sources / match, {count:,} events", "", gated / match_us)
    if "sqlite" not in without:
        sql, count, convert_s = sqlite_us(rules_path, min(paths, key=lambda path: path.stat().st_size))
        results.add(f"time of sqlite / match, {count:,} events", "", sql / match_us)
        results.add("sqlite, converting the rules", "s", convert_s)
    if "growth" not in without:
        grown = timed_pass(variants(book, VARIANTS, SEED), archives)
        results.add(f"time with {VARIANTS} x the rules / with them", "", grown.match_s / median_s)
        results.add(f"load and build of {VARIANTS} x the rules", "s", grown.load_s)
    if "command" not in without:
        command_s, peak_mb = command(rules_path, archives)
        results.add("command, peak memory", "MB", peak_mb)
        results.add("command, start to end", "s", command_s)
    return results


@benchmark(
    "sigma",
    option("rules", type=Path),
    option("events", type=Path, help="folder of zip archives"),
    option("--without", nargs="*", default=[], choices=["naive", "sqlite", "growth", "command"]),
    passes=3,
    keep=True,
)
def main(options: Options) -> Iterator[Results]:
    """Measure one rule set."""
    yield measure(options.rules, options.events, options.passes, options.without)


if __name__ == "__main__":
    raise SystemExit(main())
