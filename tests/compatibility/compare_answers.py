"""Compare the matches of a release with today's: ``compare_answers.py RELEASE [LATER COMMIT]``.

It fails unless `lost_matches.toml` has a reason for each lost match. All differences go to `REPORT`.

The archives of the releases are too small to show that a stored rule has lost matches. So the same rules and
events (`answer_inputs`) go to an `Engine` of each version.

An entry ``[[lost]]`` has a ``reason``, the exact ``count`` of the matches that it explains, and regular
expressions for the ``suite`` and optionally the ``rule``, its ``options`` and the ``event``. Keep the real
suites in entries of their own, because they are skipped without the external data.
"""

import io
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from answer_inputs import Suite, generated_searches, real_searches, table_files

HERE = Path(__file__).absolute().parent
ROOT = HERE.parents[1]
REPORT = ROOT / "build" / "changed-answers.ndjson"
PROSE = Path(os.environ.get("PUBSUB_CLUSTER_SHARED", ROOT.parent / "shared")) / "data" / "prose"
SOURCE = ("pubsub_cluster", "cli", "coordinator", "shm", "tuner", "workers")
SHOWN_MAX, SHOWN_LENGTH_MAX = 10, 200
ANSWER_S_MAX = 900

Answers: TypeAlias = list[list[int] | None]


class Match(NamedTuple):
    """A match that only one version has. For a search, `rule` is the typed text."""

    suite: str
    rule: str
    options: str
    event: str


def check_out(commit: str, folder: Path) -> None:
    """Write the source of a commit into `folder`."""
    archive = subprocess.run(["git", "archive", commit, *SOURCE], cwd=ROOT, stdout=subprocess.PIPE)
    if archive.returncode:
        raise SystemExit(f"git cannot read commit {commit}. In a shallow clone, run `git fetch --unshallow`.")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder)


def answers_of(folder: Path, side: str, commit: str | None) -> list[Answers]:
    """Run a commit, or the working tree, on the suites in a folder."""
    source, answers = ROOT, folder / f"{side}.json"
    if commit is not None:
        check_out(commit, source := folder / side)
    command = [sys.executable, HERE / "answer.py", source, folder / "suites.json", answers]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": str(source)}, check=True, timeout=ANSWER_S_MAX)
    return list(json.loads(answers.read_text()))


def only_in(first: Answers, second: Answers, suite: Suite) -> Iterator[Match]:
    """Yield the matches that the second answers lack."""
    for rule, own, other in zip(suite.rules, first, second, strict=True):
        for number in sorted(set(own or ()) - set(other or ())):
            options = {"text": rule} if isinstance(rule, str) else dict(rule["filter"])
            event = suite.events[number]
            text = event if isinstance(event, str) else " | ".join(event.values())
            yield Match(suite.name, options.pop("text"), json.dumps(options), text)


def faults_of(lost: list[Match], reasons: list[dict[str, Any]], suites: list[str]) -> Iterator[str]:
    """Yield what fails the run. Counts are exact, so that a wide pattern cannot hide a later loss."""
    for entry in reasons:
        patterns = {name: re.compile(entry[name]) for name in Match._fields if name in entry}
        rest = [one for one in lost if not all(p.search(getattr(one, name)) for name, p in patterns.items())]
        count, lost, reason = len(lost) - len(rest), rest, entry["reason"]
        if count != entry["count"] and any(map(patterns["suite"].search, suites)):
            yield f"{count} lost matches, not {entry['count']}, have the reason: {reason}"
    if lost:
        yield f"{len(lost):,} lost matches have no reason, such as:\n{examples(lost)}"


def examples(matches: list[Match]) -> str:
    """Return a line for each of a few matches, of different rules from all over the list."""
    distinct = list({one.rule: one for one in matches}.values())
    shown = distinct[:: 1 + len(distinct) // SHOWN_MAX]
    return "\n".join(f"  {one.suite}: `{one.rule}` in {one.event[:SHOWN_LENGTH_MAX]!r}" for one in shown)


def main(commit: str, later: str | None = None) -> int:
    """Print the differences, and return the exit code."""
    reasons = tomllib.loads((HERE / "lost_matches.toml").read_text()).get("lost", [])
    with tempfile.TemporaryDirectory(prefix="psc-answers-") as name, ThreadPoolExecutor() as pool:
        folder = Path(name)
        suites = [*generated_searches(), *table_files(folder)]
        if PROSE.is_dir():
            suites += real_searches(PROSE)
        else:
            print(f"The suite `real` needs the external test data: {PROSE} is not there.")
        (folder / "suites.json").write_text(json.dumps([suite._asdict() for suite in suites]))
        before, after = pool.map(partial(answers_of, folder), ("before", "after"), (commit, later))
    lost: list[Match] = []
    new: list[Match] = []
    faults = []
    print(f"{'':22}" + "".join(f"{title:>9}" for title in ("rules", "matches", "lost", "new")))
    for suite, old, now in zip(suites, before, after, strict=True):
        now = [None if was is None else one for was, one in zip(old, now, strict=True)]  # not new syntax
        missing, added = list(only_in(old, now, suite)), list(only_in(now, old, suite))
        counts = len(old) - old.count(None), sum(map(len, filter(None, old))), len(missing), len(added)
        print(f"{suite.name:22}" + "".join(f"{count:>9,}" for count in counts))
        lost += missing
        new += added
        if refused_count := now.count(None) - old.count(None):
            faults.append(f"{suite.name}: {refused_count} rules that the release accepts are refused")
    REPORT.parent.mkdir(exist_ok=True)
    with REPORT.open("w", encoding="utf-8") as file:
        for change, matches in ("lost", lost), ("new", new):
            for one in matches:
                print(json.dumps({"change": change, **one._asdict()}, ensure_ascii=False), file=file)
    if new:
        print(f"New matches, such as:\n{examples(new)}")
    print(f"{len(lost):,} matches are lost and {len(new):,} are new; see {REPORT.relative_to(ROOT)}.")
    faults += faults_of(lost, reasons, [suite.name for suite in suites])
    print("\n".join(f"FAILED: {fault}" for fault in faults) or "Every lost match has a reason.")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
