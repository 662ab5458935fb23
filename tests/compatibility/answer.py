"""Matches the suites of `answer_inputs` with one version: ``answer.py SOURCE SUITES ANSWERS``.

It runs on releases too, so it uses only their public names.
"""

import json
import sys
import warnings
from contextlib import suppress
from pathlib import Path
from typing import Any

from pubsub_cluster import Engine, PubSubError, read_events

UNINDEXED_COUNT = 5
"""So many events come before the index is built, because new rules are matched by other code."""


def matches_of(suite: dict[str, Any]) -> list[list[int] | None]:
    """Return the numbers of the events that each rule matches; None if the rule is refused."""
    engine = Engine()
    found: list[list[int] | None] = [None] * len(suite["rules"])
    for number, rule in enumerate(suite["rules"]):
        with suppress(PubSubError):
            engine.subscribe(rule, id=str(number))
            found[number] = []
    events = [] if suite["files"] else list(enumerate(suite["events"]))
    for path in suite["files"]:
        with suppress(PubSubError):  # a refused row or file loses its matches
            for row in read_events(path, on_bad=lambda _: None):
                events.append((int(row["row"].removeprefix("r")), row))
    for at, (number, event) in enumerate(events):
        if at == UNINDEXED_COUNT:
            engine.rebuild()
        for id in engine.match(event):
            matched = found[int(id)]
            assert matched is not None
            matched.append(number)
    return found


def main(source: Path, suites: Path, answers: Path) -> None:
    """Write the matches of each suite."""
    warnings.simplefilter("ignore")
    found = [matches_of(suite) for suite in json.loads(suites.read_text())]
    # The editable install could supply a module, and today's code would then be compared with itself.
    for name, module in list(sys.modules.items()):
        path = name.startswith("pubsub_cluster") and getattr(module, "__file__", None)
        if path and not Path(path).resolve().is_relative_to(source.resolve()):
            raise SystemExit(f"{name} was imported from {path}, not from {source}")
    answers.write_text(json.dumps(found))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
