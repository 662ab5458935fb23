"""Rules and logs that are kept beside the repository; tests are skipped without them."""

from __future__ import annotations

import os
import zipfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pubsub_cluster.sigma_rules.rules import RuleSet

SHARED = Path(os.environ.get("PUBSUB_CLUSTER_SHARED", Path(__file__).parents[3] / "shared"))
SIGMA_RULES = SHARED / "data" / "sigma" / "sigma-rules.zip"
WINDOWS_EVENTS = SHARED / "data" / "windows-events"


def needs_data(path: Path) -> pytest.MarkDecorator:
    """Return a mark that skips a test without this file or folder. `make test-release` knows the wording."""
    return pytest.mark.skipif(not path.exists(), reason=f"needs the external test data: {path} is not there")


needs_rules = needs_data(SIGMA_RULES)
needs_events = needs_data(WINDOWS_EVENTS)


@cache
def sigma_rule_set() -> RuleSet:
    """Return all rules of the archive, read once; tests that want them are of the xdist group `sigma`."""
    from pubsub_cluster.sigma_rules.rules import load_rules

    return load_rules([SIGMA_RULES])


def event_lines() -> Iterator[tuple[str, int, bytes]]:
    """Give file, line number and line of every event, blank lines counted and left out."""
    for path in sorted(WINDOWS_EVENTS.glob("*.zip")):
        with zipfile.ZipFile(path) as archive:
            for member in archive.infolist():
                if member.is_dir() or member.filename.startswith("__MACOSX"):
                    continue
                with archive.open(member) as lines:
                    for number, line in enumerate(lines, start=1):
                        if line.strip():
                            yield Path(member.filename).name, number, line
