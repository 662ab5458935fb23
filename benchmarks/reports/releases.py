"""The package's version at each commit that has recorded results.

The versions are kept in a file, so that the tables can be generated without the git history.
"""

import json
import subprocess
import tomllib
from collections.abc import Iterable, Mapping

from pubsub_cluster.papers.common.measuring.record import RESULTS, ROOT, read

FILE = RESULTS / "releases.json"


def known() -> dict[str, str]:
    """Return the stored version of each commit."""
    return dict(json.loads(FILE.read_text()))


def version_at(commit: str) -> str | None:
    """Return a commit's version from the history, or None if that lacks it."""
    command = ["git", "-C", str(ROOT), "show", f"{commit}:pyproject.toml"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return None if done.returncode else str(tomllib.loads(done.stdout)["project"]["version"])


def update() -> None:
    """Store the versions of exactly the commits that the results name."""
    commits = {line["commit"] for path in RESULTS.glob("*.csv") for line in read(path.stem)}
    stored = known()
    versions = {commit: found for commit in commits if (found := stored.get(commit) or version_at(commit))}
    FILE.write_text(json.dumps(versions, indent=2, sort_keys=True) + "\n")


def named(lines: Iterable[Mapping[str, str]]) -> str:
    """Return the releases that some results are from, oldest first, as in "0.4.0 and 0.6.0"."""
    stored = known()
    found = {stored.get(line.get("commit", "")) for line in lines}
    versions = sorted(filter(None, found), key=lambda version: [int(part) for part in version.split(".")])
    *others, last = versions + ["an unknown version"] * (None in found)
    return f"{', '.join(others)} and {last}" if others else last
