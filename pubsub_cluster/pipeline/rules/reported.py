"""Remembers in which micro-batch each invalid rule was reported, so that the output has it once.

``CHECKPOINT/pubsub_cluster/invalid.json`` maps a hash of each present problem to that micro-batch.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from contextlib import suppress

from pubsub_cluster.pipeline.directory import name_of
from pubsub_cluster.pipeline.rules.problems import InvalidRule
from pubsub_cluster.pipeline.storage.files import Location, load_json, store_json
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR


def newly_invalid(invalid: Sequence[InvalidRule], checkpoint: Location, batch_id: int) -> list[InvalidRule]:
    """Return the rules whose problem the micro-batch before did not have. A replay gets the same."""
    path, known = checkpoint / RECORDS_DIR / "invalid.json", dict[str, int]()
    with suppress(FileNotFoundError):
        known = load_json(path)
    names = list(map(_name, invalid))
    # A stream that went back after damage has later numbers.
    first = {name: min(known.get(name, batch_id), batch_id) for name in names}
    if first != known:
        store_json(path, first)
    return [rule for rule, name in zip(invalid, names, strict=True) if first[name] == batch_id]


def _name(rule: InvalidRule) -> str:
    """The folder may be a temporary copy of a remote one."""
    return f"{name_of(repr((rule.id, rule.owner, rule.message, posixpath.basename(rule.file or '')))):x}"
