"""Recognises a stored catalogue whose phrases an earlier release read otherwise, to compile it again."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pubsub_cluster.base.arrays import expand_slices
from pubsub_cluster.language.checks.storage import CONSTANTS, SHAPE, has_split_phrase
from pubsub_cluster.language.dialects.search_forms import ABBREVIATION
from pubsub_cluster.language.expression import WORD_OPERATORS
from pubsub_cluster.language.predicate import ValueKind
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.files.packed_file import PackedFile

_VERSIONS_OF_0_2_0 = {"snapshot": 2, "layout": 3}
# Its search box took these signs beside a bracket for part of a word.
_QUOTES, _MINUS = '"“”„«»「」\uff02', "-\u2013\u2212\uff0d"
_HIDDEN_SIGN = re.compile(rf"[(\[{{\uff08]\+?[{_MINUS}{_QUOTES}]|[{_QUOTES}][)\]}}\uff09]")
_VERSIONS_OF_0_3_0 = {"snapshot": 3, "layout": 4}
# It may be an excluded number without its end mark, or a negative one that was taken for an exclusion.
_OUTER_NUMBER = re.compile(r"^\W*+[\d¼-¾]|\d[\W_]*+$")
_VERSIONS_OF_0_4_0 = {"snapshot": 4, "layout": 5}
# It may be the other spelling of an abbreviation, without the mark that asks for its points.
_UNMARKED_POINTS = re.compile(rb"[A-Z](?:\.[A-Z]){1,4}")


def has_outdated_phrases(file: PackedFile, prefix: str = "") -> bool:
    """Examine a snapshot or a layout part, in which the catalogue's columns have this prefix."""
    shapes = list(_texts(file, prefix, SHAPE))
    if any(map(has_split_phrase, shapes)):
        return True
    if file.version > _VERSIONS_OF_0_4_0[file.kind]:
        return False
    operators: list[str] = [*WORD_OPERATORS]
    if any(operator.encode() in shape for shape in shapes for operator in WORD_OPERATORS):
        operators.append(CONSTANTS)
    full = (
        ["matches words", CONSTANTS] if any(b"matches words" in one for one in shapes) else ["matches words"]
    )
    of_full_syntax = (text for operator in full for text in _texts(file, prefix, operator))
    if file.version > _VERSIONS_OF_0_3_0[file.kind]:
        return any(map(_UNMARKED_POINTS.fullmatch, of_full_syntax))
    if any(ABBREVIATION.search(text.decode()) for text in of_full_syntax):
        return True
    patterns = [_HIDDEN_SIGN] if file.version <= _VERSIONS_OF_0_2_0[file.kind] else []
    if file.version >= _VERSIONS_OF_0_2_0[file.kind]:  # earlier ones have no searches
        patterns.append(_OUTER_NUMBER)
    phrases = (text.decode() for operator in operators for text in _texts(file, prefix, operator))
    return any(pattern.search(phrase) for phrase in phrases for pattern in patterns)


def _texts(file: PackedFile, prefix: str, operator: str) -> Iterator[bytes]:
    """Yield the text constants of the predicates with an operator."""
    is_wanted = file.column(f"{prefix}predicate_operator") == TEXT_OPERATOR_NAMES.index(operator)
    if is_wanted.any():
        first, count = (file.column(f"{prefix}predicate_constant_{name}") for name in ("start", "count"))
        at, heap = expand_slices(first[is_wanted], count[is_wanted]), file.column(f"{prefix}heap")
        at = at[file.column(f"{prefix}constant_kind")[at] == ValueKind.TEXT]
        starts, sizes = (file.column(f"{prefix}constant_{name}")[at].tolist() for name in ("whole", "size"))
        yield from (heap[start : start + size].tobytes() for start, size in zip(starts, sizes, strict=True))
