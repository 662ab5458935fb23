"""Drives RE2's `Filter` or Hyperscan with the protocol described in `process`.

A rule is one regular expression on the attribute `ATTRIBUTE`. Both libraries compile a whole set at once, so
the command ``change`` is missing. Time budgets are ignored.
"""

import gc
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import orjson

ATTRIBUTE = "agent"
Search = Callable[[str], Sequence[int]]
"""Returns the positions of the patterns that are found in a text."""


def re2_filter(patterns: list[str]) -> Search:
    """Compile patterns with RE2's prefilter."""
    import re2

    compiled = re2.Filter()
    for pattern in patterns:
        compiled.Add(pattern)
    compiled.Compile()
    return lambda text: compiled.Match(text) or ()


def hyperscan(patterns: list[str]) -> Search:
    """Compile patterns into one Hyperscan database that reports each of them once per text."""
    import hyperscan as library

    database = library.Database()
    database.compile(
        expressions=[pattern.encode() for pattern in patterns],
        ids=list(range(len(patterns))),
        flags=library.HS_FLAG_SINGLEMATCH,
    )

    def on_match(position: int, _start: int, _stop: int, _flags: int, found: Any) -> None:
        found.append(position)

    def search(text: str) -> list[int]:
        found: list[int] = []
        database.scan(text.encode(), match_event_handler=on_match, context=found)
        return found

    return search


def hyperscan_accepts(pattern: str) -> bool:
    """Return whether Hyperscan can compile a pattern; it refuses large bounded repeats, for example."""
    import hyperscan as library

    try:
        hyperscan([pattern])
    except library.error:
        return False
    return True


class RegexDriver:
    """One method per command."""

    def __init__(self, compiler: Callable[[list[str]], Search]) -> None:
        self._compiler = compiler
        self._events: list[bytes] = []
        self._answers: list[list[str]] = []

    def new(self) -> None:
        self._ids: list[str] = []
        self._search: Search = lambda _: ()

    def load(self) -> int:
        rules = [line.split(" ", 1) for line in Path("rules").read_text(encoding="utf-8").split("\n")]
        self._ids = [rule_id for rule_id, _ in rules]
        self._search = self._compiler([pattern for _, pattern in rules])
        return len(rules)

    def read(self) -> None:
        self._events = Path("events").read_bytes().split(b"\n")

    def single(self) -> int:
        ids, search = self._ids, self._search
        self._answers += ([ids[at] for at in search(orjson.loads(one)[ATTRIBUTE])] for one in self._events)
        return len(self._answers)

    batch = single  # neither library takes several texts in a call

    def write(self) -> None:
        Path("answers").write_text("".join(" ".join(ids) + "\n" for ids in self._answers))
        self._events, self._answers = [], []

    def collect(self) -> None:
        gc.collect()


def main() -> None:
    """Serve commands until standard input is closed."""
    driver = RegexDriver({"re2-filter": re2_filter, "hyperscan": hyperscan}[sys.argv[1]])
    for line in sys.stdin:
        sys.stdout.write(f"{getattr(driver, line.split()[0])() or 0}\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
