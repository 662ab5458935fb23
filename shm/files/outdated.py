"""Recognises a stored catalogue whose phrases an earlier release read otherwise, to compile it again."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pubsub_cluster.language.checks.storage import SHAPE, has_split_phrase
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.files.packed_file import PackedFile

_VERSIONS_OF_0_2_0 = {"snapshot": 2, "layout": 3}
# Its search box took these signs beside a bracket for part of a word.
_QUOTES, _MINUS = '"“”„«»「」\uff02', "-\u2013\u2212\uff0d"
_HIDDEN_SIGN = re.compile(rf"[(\[{{\uff08]\+?[{_MINUS}{_QUOTES}]|[{_QUOTES}][)\]}}\uff09]")


def has_outdated_phrases(file: PackedFile, prefix: str = "") -> bool:
    """Examine a snapshot or a layout part, in which the catalogue's columns have this prefix."""
    if any(map(has_split_phrase, _first_constants(file, prefix, SHAPE))):
        return True
    return file.version <= _VERSIONS_OF_0_2_0.get(file.kind, 0) and any(
        _HIDDEN_SIGN.search(phrase.decode()) for phrase in _first_constants(file, prefix, "contains words")
    )


def _first_constants(file: PackedFile, prefix: str, operator: str) -> Iterator[bytes]:
    is_wanted = file.column(f"{prefix}predicate_operator") == TEXT_OPERATOR_NAMES.index(operator)
    if is_wanted.any():
        at, heap = file.column(f"{prefix}predicate_constant_start")[is_wanted], file.column(f"{prefix}heap")
        starts, sizes = (file.column(f"{prefix}constant_{name}")[at].tolist() for name in ("whole", "size"))
        yield from (heap[start : start + size].tobytes() for start, size in zip(starts, sizes, strict=True))
