"""Cuts a text down to the sentences around some spans."""

from __future__ import annotations

import re
import unicodedata
from bisect import bisect_left
from collections.abc import Iterable

from pubsub_cluster.language.places.offsets import Span, merged

CONTEXT, PASSAGES = 80, 3
# Three characters before the point that are no capitals rule out most abbreviations: "U.S.", "Mrs.".
_SENTENCE_END = re.compile(r"(?<=[^\sA-Z.]{3})[.!?\u0964][\"\u201d)]?\s+|[\u3002\uff01\uff1f]|\n\s*")
_SPACE = re.compile(r"\s+")


def excerpt_pieces(
    text: str, spans: Iterable[Span], context: int = CONTEXT, passages: int = PASSAGES
) -> list[str]:
    """Return an excerpt as pieces, of which every second is marked. Without spans it is the text's start."""
    marks = merged(spans)
    if len(text) <= 2 * context:
        windows = [(0, len(text))]
    else:
        windows = _windows(text, marks, context, passages) or [(0, _end(text, context, context))]
    pieces, at = [""], 0
    for start, end in windows:
        skipped = text[at:start]
        pieces[-1] += (" … " if at else "… ") if skipped.strip() else skipped[:1]
        at = start
        for first, stop in marks[max(bisect_left(marks, (start, 0)) - 1, 0) : bisect_left(marks, (end, 0))]:
            if stop > at:
                pieces[-1] += text[at:first]
                pieces += [text[max(first, at) : min(stop, end)], ""]
                at = min(stop, end)
        pieces[-1] += text[at:end]
        at = end
    if text[at:].strip():
        pieces[-1] += " …"
    return pieces


def _windows(text: str, marks: list[Span], context: int, count: int) -> list[Span]:
    """Choose the passages. Each different word comes before any repetition."""
    firsts = {text[start:end].casefold(): (start, end) for start, end in reversed(marks)}
    windows: list[Span] = []
    for start, end in [*sorted(firsts.values()), *marks]:
        if len(windows) == count:
            break
        end = min(end, start + 2 * max(context, CONTEXT))  # a regular expression may mark a whole article
        if not any(first <= start and end <= stop for first, stop in windows):
            windows.append((_start(text, start, context), _end(text, end, context)))
    return merged(windows)


def _start(text: str, at: int, context: int) -> int:
    least = max(at - context, 0)
    if ends := list(_SENTENCE_END.finditer(text, least, at)):
        return ends[-1].end()
    if least and (space := _SPACE.search(text, least - 1, at)):
        return space.end()
    return next((cut for cut in range(least, at) if _may_cut(text, cut)), at)


def _end(text: str, at: int, context: int) -> int:
    most = at + context
    if end := _SENTENCE_END.search(text, at, most + 1):
        return end.start() + len(end[0].rstrip())
    if most >= len(text):
        return len(text)
    if spaces := list(_SPACE.finditer(text, at, most + 1)):
        return spaces[-1].start()
    return next((cut for cut in range(most, at, -1) if _may_cut(text, cut)), at)


def _may_cut(text: str, at: int) -> bool:
    is_attached = unicodedata.category(text[at]) in ("Mn", "Mc", "Me", "Cf", "Sk")
    return not at or not (is_attached or text[at - 1] == "\u200d")
