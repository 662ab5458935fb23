"""Compare the multi-pattern search kernel with libraries, on real rules and logs.

    python -m benchmarks.matching.text_search RULES.zip EVENTS-FOLDER

The patterns are the rules' case-insensitive literals for a few attributes, all treated as `contains`
because the libraries do not anchor. The inputs are the distinct strings of every n-th event. A library is
called once per string, including case folding; the kernel is called once, with a cleared cache. All must
find the same patterns. pyahocorasick, ahocorasick-rs and hyperscan are each skipped if not installed.
"""

import contextlib
import importlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.file_matching.rules import RuleBook, read_book
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.strings.needles import TEXT_START, TEXT_STOP, needles_of
from pubsub_cluster.language.values import fold
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)
from pubsub_cluster.readers import Reader
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.cache import TextCache
from pubsub_cluster.workers.strings.search import TextSearch
from pubsub_cluster.workers.strings.search_plan import plan_search

ATTRIBUTES = ("CommandLine", "Image", "TargetObject", "Hashes", "ContextInfo")
EVENT_STEP = 10
TEXTS_MAX = 6_000
PASSES = 3
OWN = "kernel"

Pass = Callable[[], Iterable[tuple[int, int]]]
"""One pass over the texts; returns a lazy iterable of (text, needle), which is read after the timing."""


class Problem(NamedTuple):
    """Case-folded patterns and the strings to search."""

    needles: list[bytes]
    texts: list[str]


def problem_of(attribute: str, book: RuleBook, texts: list[str]) -> Problem:
    """Return the needles of an attribute, as `contains`, and the texts."""
    found: dict[bytes, None] = {}
    for expression in book.expressions:
        for predicate in normalise(expression).predicates:
            if predicate.kind == PredicateKind.TEXT and predicate.attribute == attribute:
                wanted = needles_of(predicate)
                if wanted.is_folded and wanted.is_decided:
                    found.update(dict.fromkeys(one.strip(TEXT_START + TEXT_STOP) for one in wanted.needles))
    return Problem([one for one in found if one], texts)


def texts_of(book: RuleBook, folder: Path) -> dict[str, list[str]]:
    """Return distinct texts of the attributes, in the order of the events."""
    form = book.form({})
    found: dict[str, dict[str, None]] = {attribute: {} for attribute in ATTRIBUTES}
    for block in Reader(sorted(map(str, folder.glob("*.zip"))), on_bad=lambda bad: None).blocks():
        for line in block.lines[::EVENT_STEP]:
            event = form.flat(line)
            values = form.seen(event) if event is not None else {}
            for attribute in ATTRIBUTES:
                if isinstance(value := values.get(attribute), str) and len(found[attribute]) < TEXTS_MAX:
                    found[attribute][value] = None
    return {attribute: list(texts) for attribute, texts in found.items()}


def own(problem: Problem) -> Pass:
    """Return a pass of the kernel."""
    predicates = [
        Predicate(
            PredicateKind.TEXT,
            "a",
            constants=((ValueKind.TEXT, needle),),
            text_operator="contains",
            ignore_case=True,
        )
        for needle in problem.needles
    ]
    search = TextSearch(plan_search(list(enumerate(predicates))), predicates.__getitem__)
    encoded = [text.encode() for text in problem.texts]
    stop = np.cumsum([len(text) for text in encoded]).astype(np.int64)
    start = stop - np.array([len(text) for text in encoded], np.int64)
    event = frozen(np.arange(len(encoded), dtype=np.int32))
    data = frozen(np.frombuffer(b"".join(encoded), np.uint8))
    rows = TextRows(event, frozen(np.zeros(len(encoded), np.int32)), frozen(start), frozen(stop), data)

    def run() -> Iterable[tuple[int, int]]:
        search._cache = TextCache()
        search._stamps[:] = 0
        texts, needles = search.find(rows)
        return zip(texts, needles, strict=True)

    return run


def _pairs(found: Iterable[Iterable[int]]) -> Iterator[tuple[int, int]]:
    return ((text, needle) for text, needles in enumerate(found) for needle in needles)


def pyahocorasick(problem: Problem) -> Pass:
    """Return a pass of pyahocorasick."""
    automaton: Any = importlib.import_module("ahocorasick").Automaton()
    for number, needle in enumerate(problem.needles):
        automaton.add_word(needle.decode(), number)
    automaton.make_automaton()
    return lambda: _pairs([{found for _, found in automaton.iter(fold(text))} for text in problem.texts])


def ahocorasick_rs(problem: Problem) -> Pass:
    """Return a pass of ahocorasick-rs."""
    automaton: Any = importlib.import_module("ahocorasick_rs").BytesAhoCorasick(problem.needles)

    def run() -> Iterable[tuple[int, int]]:
        found = []
        for text in problem.texts:
            hits = automaton.find_matches_as_indexes(fold(text).encode(), overlapping=True)
            found.append({hit[0] for hit in hits})
        return _pairs(found)

    return run


def hyperscan(problem: Problem) -> Pass:
    """Return a pass of hyperscan."""
    library: Any = importlib.import_module("hyperscan")
    database = library.Database(mode=library.HS_MODE_BLOCK)
    size = len(problem.needles)
    flags = [library.HS_FLAG_SINGLEMATCH] * size
    database.compile(expressions=problem.needles, ids=list(range(size)), literal=True, flags=flags)
    found: list[list[int]] = []

    def hit(number: int, *_: Any) -> None:
        found[-1].append(number)

    def run() -> Iterable[tuple[int, int]]:
        found.clear()
        for text in problem.texts:
            found.append([])
            database.scan(fold(text).encode(), match_event_handler=hit)
        return _pairs(found)

    return run


SEARCHES: dict[str, Callable[[Problem], Pass]] = {
    OWN: own,
    "pyahocorasick": pyahocorasick,
    "ahocorasick-rs": ahocorasick_rs,
    "hyperscan": hyperscan,
}


def compare(attribute: str, problem: Problem) -> Results:
    """Alternate the searches; every pass must find the same needles in the same texts."""
    results = Results(attribute, len(problem.needles))
    passes: dict[str, Pass] = {}
    for name, search in SEARCHES.items():
        with contextlib.suppress(ModuleNotFoundError):
            passes[name], _, build_s = timed(partial(search, problem))
            results.add(f"{name}, build", "ms", 1e3 * build_s)
    expected = sorted(passes[OWN]())

    def pass_s(name: str) -> float:
        pairs, _, cpu_s = timed(passes[name])
        assert sorted(pairs) == expected, f"{name} finds other needles in {attribute}"
        return cpu_s

    size = sum(len(text.encode()) for text in problem.texts)
    for name, seconds in alternate(
        {name: partial(pass_s, name) for name in passes}, PASSES, warm_up=1
    ).items():
        results.add(f"{name}, time per byte", "ns", *(1e9 * one / size for one in seconds))
        results.add(f"{name}, time per text", "µs", *(1e6 * one / len(problem.texts) for one in seconds))
    return results


@benchmark(
    "text_search",
    option("rules", type=Path),
    option("events", type=Path, help="folder of zip archives"),
    keep=True,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each attribute; its size is the number of needles."""
    book = read_book([options.rules])
    texts = texts_of(book, options.events)
    problems = {attribute: problem_of(attribute, book, texts[attribute]) for attribute in ATTRIBUTES}
    own(problems[ATTRIBUTES[0]])()  # loads the kernels
    for attribute, problem in problems.items():
        yield compare(attribute, problem)


if __name__ == "__main__":
    raise SystemExit(main())
