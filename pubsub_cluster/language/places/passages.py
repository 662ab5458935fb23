"""Cuts a text down to the sentences around some spans."""

import re
import unicodedata
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import TypeAlias

from pubsub_cluster.language.places.offsets import Span, merged

CONTEXT, PASSAGES = 80, 3
# Three characters before the point that are no capitals rule out most abbreviations: "U.S.", "Mrs.".
_SENTENCE_END = re.compile(
    r"(?<=[^\sA-Z.]{3})[.!?\u0964][\"\u201d)]?\s+|[\u3002\uff01\uff1f]"
    r"|\n[^\S\n]*+(?:\n\s*|(?=[-*\u2022]\s))"  # an empty line or a bullet follows; others may be wrapped
)
_SPACE = re.compile(r"\s+")

Parts: TypeAlias = dict[int, list[Span]]
"""Where a string has the required parts of an expression, which are numbered with the words first."""


def choose_strings(strings: Sequence[Parts], count: int) -> dict[int, list[list[Span]]]:
    """Return which strings to show, in their order, each with its parts for `excerpt_pieces`."""
    missing, chosen = set[int]().union(*strings), set[int]()
    while missing and len(chosen) < count:
        first = min(missing)
        holders = (at for at, parts in enumerate(strings) if first in parts)
        best = max(holders, key=lambda at: len(missing.intersection(strings[at])))
        chosen.add(best)
        missing.difference_update(strings[best])
    chosen.update([at for at in range(len(strings)) if at not in chosen][: count - len(chosen)])
    # A part that another string has too, or that this one has often, may need no passage of its own.
    holder_counts = Counter(part for at in chosen for part in strings[at])

    def scarcest_first(parts: Parts) -> list[list[Span]]:
        return [parts[one] for one in sorted(parts, key=lambda one: (holder_counts[one], len(parts[one])))]

    return {at: scarcest_first(strings[at]) for at in sorted(chosen)}


def excerpt_pieces(
    text: str,
    spans: Iterable[Span],
    context: int = CONTEXT,
    passages: int = PASSAGES,
    parts: Sequence[list[Span]] = (),
) -> list[str]:
    """Return an excerpt as pieces, of which every second is marked. Without spans it is the text's start."""
    marks = merged(spans)
    if len(text) <= 2 * context:
        windows = [(0, len(text))]
    else:
        windows = _windows(text, marks, parts, context, passages) or [(0, _end(text, context, context))]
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


def _windows(
    text: str, marks: list[Span], parts: Sequence[list[Span]], context: int, count: int
) -> list[Span]:
    """Choose the passages. Each required part comes first, then each different word, then repetitions."""
    firsts = {text[start:end].casefold(): (start, end) for start, end in reversed(marks)}
    windows: list[Span] = []
    longest = 2 * max(context, CONTEXT)  # a regular expression may mark a whole article
    for part in chain(parts, zip(sorted(firsts.values())), zip(marks)):
        if len(windows) == count:
            break
        spans = [(start, min(end, start + longest)) for start, end in part]
        if not any(first <= start and end <= stop for start, end in spans for first, stop in windows):
            start, end = min(spans)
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
