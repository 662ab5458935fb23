"""Prints the results of ``match`` as JSON lines or CSV."""

from __future__ import annotations

import csv
import json
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from pubsub_cluster.cli.common import emit_json
from pubsub_cluster.readers.logs.origin import time_and_host
from pubsub_cluster.system.log_setup import printable

if TYPE_CHECKING:
    from pubsub_cluster.file_matching.rules import BookRule

FIELDS = ("rule_id", "title", "level", "tags", "file", "line", "path", "time", "host")
SUBSCRIPTION_FIELDS = ("owner", "metadata")


class DetectionPrinter:
    """Prints a line per match, flushed after each event."""

    def __init__(self, as_csv: bool, with_event: bool, is_sigma: bool = True) -> None:
        self.with_event = with_event
        self._fields: tuple[str, ...] = (*FIELDS, "event") if with_event else FIELDS
        if not is_sigma:  # last, because scripts may read the other CSV columns by position
            self._fields += SUBSCRIPTION_FIELDS
        self._writer = csv.writer(sys.stdout, lineterminator="\n") if as_csv else None
        if self._writer is not None:
            self._writer.writerow(self._fields)
            sys.stdout.flush()

    def print(
        self,
        rules: Iterable[BookRule],
        file: str,
        line: int,
        path: str,
        event: dict[str, Any],
        entry: int | None = None,
    ) -> None:
        """Print the matches of one event; JSON also shows its `entry` in an envelope of several."""
        place = {} if entry is None else {"entry": entry}
        shared = (file, line, path, *time_and_host(event), *([event] if self.with_event else []))
        for rule in rules:
            row = (rule.id, rule.title, rule.level or None, rule.tags, *shared, rule.owner, rule.metadata)
            row = row[: len(self._fields)]
            if self._writer is None:
                emit_json(dict(zip(self._fields, row, strict=True)) | place)
            else:
                self._writer.writerow(map(_cell, row))
        sys.stdout.flush()


def _cell(value: Any) -> str:
    """Return text that neither a terminal nor a spreadsheet interprets."""
    if isinstance(value, dict):
        return json.dumps(value, default=str)
    text = printable(" ".join(value) if isinstance(value, tuple) else "" if value is None else str(value))
    return f"'{text}" if text.lstrip().startswith(("=", "+", "-", "@")) else text
