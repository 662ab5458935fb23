"""Translates offsets in a normalised text back to the original."""

import re
import unicodedata
from array import array
from collections.abc import Callable, Iterable, Iterator
from typing import TypeAlias

from pubsub_cluster.base.deadline import check_deadline

Span: TypeAlias = tuple[int, int]
READING_STEP = "reading a text"

# Normalisation never joins an ASCII character with what precedes it.
_RUN = re.compile(r"[\0-\x7f]+(?![^\0-\x7f])|.[^\0-\x7f]*", re.DOTALL)


class Normalised:
    """A text after `normalise`, which may compose, expand or drop characters."""

    def __init__(self, original: str, normalise: Callable[[str], str]) -> None:
        self.text = original if original.isascii() else normalise(original)
        self.is_changed = self.text != original
        self._starts, self._ends = array("i"), array("i")
        for run in _RUN.finditer(original) if self.is_changed else ():
            start, end = run.span()
            if normalise(run[0]) == run[0]:
                self._starts.extend(range(start, end))
                self._ends.extend(range(start + 1, end + 1))
                continue
            for cluster in _clusters(run[0], normalise):
                length = len(normalise(cluster))
                self._starts.extend([start] * length)
                start += len(cluster)
                self._ends.extend([start] * length)

    def original(self, span: Span) -> Span:
        """Return where a span that is not empty came from."""
        return (self._starts[span[0]], self._ends[span[1] - 1]) if self.is_changed else span


def _clusters(text: str, normalise: Callable[[str], str]) -> Iterator[str]:
    """Cut a text into the shortest pieces that can be normalised separately."""
    start = 0
    for at in range(1, len(text)):
        check_deadline(READING_STEP)
        alone = normalise(text[at])
        is_base = alone and unicodedata.category(alone[0])[0] != "M"
        if is_base and normalise(text[start : at + 1]) == normalise(text[start:at]) + alone:
            yield text[start:at]
            start = at
    yield text[start:]


def merged(spans: Iterable[Span]) -> list[Span]:
    """Return the spans in order, with those that overlap joined."""
    result: list[Span] = []
    covered = 0
    for span in sorted(spans):
        if span[0] >= covered:
            result.append(span)
            covered = span[1]
        elif span[1] > covered:
            covered = span[1]
            result[-1] = result[-1][0], covered
    return result
