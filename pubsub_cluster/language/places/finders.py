"""Says for each operator which parts of a matching text are its reason."""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import groupby, islice
from typing import TypeAlias

import re2

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.expression import WORD_OPERATORS, Atom, Operator
from pubsub_cluster.language.places.offsets import Span
from pubsub_cluster.language.places.text import Text
from pubsub_cluster.language.places.words import word_finder
from pubsub_cluster.language.strings.match import parse_like, re2_options
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.values import fold

Finder: TypeAlias = Callable[[Text], Iterable[Span]]
"""Takes a text for which its predicate holds. The spans are not empty, and may overlap."""

REGEX_MATCHES_MAX = 1_000
"""Each match may read the rest of the text, so finding all would take quadratic time."""
WHOLE_VALUE_OPERATORS = frozenset({Operator.EQ, Operator.IN, Operator.UNDER, Operator.IN_NETWORK})


def finder_of(atom: Atom) -> Finder | None:
    """Return the finder of a valid predicate; None if no part of a text is its reason, as with ``!=``."""
    if atom.operator in WORD_OPERATORS:
        return word_finder(
            atom.operator, str(atom.value), atom.ignore_case, atom.ignore_accents, atom.stemmed
        )
    if atom.operator in WHOLE_VALUE_OPERATORS and atom.other is None:
        return lambda text: [(0, len(text.original))] if text.original else []
    is_regex = atom.operator is Operator.MATCHES
    search = partial(_matches, atom.ignore_case) if is_regex else _SEARCHES.get(atom.operator)
    if search is None:
        return None
    prepare: Callable[[str], str] = fold if atom.ignore_case and not is_regex else str
    reading = Reading(ignore_accents=atom.ignore_accents)
    pattern = prepare(reading.pattern(atom.operator.value, str(atom.value)))

    def find(text: Text) -> Iterator[Span]:
        for span in search(pattern, prepare(text.unaccented.text if atom.ignore_accents else text.original)):
            check_deadline(pattern)
            if span[0] < span[1]:
                yield text.unaccented.original(span) if atom.ignore_accents else span

    return find


def _matches(ignore_case: bool, pattern: str, text: str) -> Iterator[Span]:
    for found in islice(re2.finditer(pattern, text, re2_options(ignore_case)), REGEX_MATCHES_MAX):
        yield found.span()


def _contains(pattern: str, text: str) -> Iterator[Span]:
    end = 0
    while pattern and (start := text.find(pattern, end)) >= 0:
        end = start + len(pattern)
        yield start, end


def _like(pattern: str, text: str) -> Iterator[Span]:
    """Yield the earliest place of each piece between stars; the last piece is at the end."""
    pieces, at = parse_like(pattern), 0
    for piece in pieces:
        if piece is pieces[-1]:
            at = len(text) - sum(len(part) if isinstance(part, str) else 1 for part in piece)
        source = "".join(
            re.escape(part) if isinstance(part, str) else f".{{{len(list(run))}}}"
            for part, run in groupby(piece)
        )
        if found := re.compile(source, re.DOTALL).search(text, at):
            at = found.end()
            if any(isinstance(part, str) for part in piece):
                yield found.span()


_SEARCHES: dict[Operator, Callable[[str, str], Iterable[Span]]] = {
    Operator.PREFIX: lambda pattern, text: [(0, len(pattern))],
    Operator.SUFFIX: lambda pattern, text: [(len(text) - len(pattern), len(text))],
    Operator.CONTAINS: _contains,
    Operator.LIKE: _like,
}
