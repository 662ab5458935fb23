"""Extracts *needles*: literals that a string must contain for a predicate to hold.

All needles of an attribute are searched in one pass (`workers.strings.search`). A hit decides `contains`,
`prefix`, `suffix`, `=`, `in`, and patterns that are only literals, such as ``^(GET|HEAD) ``. For other
patterns, and literals longer than `NEEDLE_LENGTH_MAX`, it only shows that the full test is worth running.

Needles are UTF-8, anchored by `TEXT_START` and `TEXT_STOP`, which never occur in UTF-8. Case-insensitive
needles are folded and searched in the folded string. All are searched in the string as the predicate's
`Reading` rewrites it. Words have a search of their own, so their needles serve estimates.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeAlias

from pubsub_cluster.language.predicate import Predicate, ValueKind
from pubsub_cluster.language.strings.match import parse_like
from pubsub_cluster.language.strings.reading import reading_of
from pubsub_cluster.language.strings.regex_literals import START, STOP, literals_of
from pubsub_cluster.language.strings.word_patterns import SKIP, WordPattern, literals_in, word_pattern_of
from pubsub_cluster.language.values import fold

TEXT_START = b"\xfe"
TEXT_STOP = b"\xff"
WORD_BOUNDARY = b"\xfd"

NEEDLE_LENGTH_MAX = 256
"""Maximum characters in a needle, whose automaton takes about 40 times its size.

Longer literals use their suffix, because paths and addresses differ at the end.
"""

CHOICES_MAX = 16
BYTE_CHANCE = 0.4
"""Without a sample, a needle of n bytes is taken to occur in at least ``BYTE_CHANCE ** n`` of the texts."""

_INNER_BOUNDARY = re.compile(rb"(?<=[^\xfd])\b(?=[^\xfd])")

Choice: TypeAlias = tuple[bytes, ...]


class Needles(NamedTuple):
    """What to search for on behalf of one predicate.

    Attributes
    ----------
    choices : tuple of tuple of bytes
        The predicate can hold only if a needle of each choice is found; the longest needles come first.
        ``*/shoes/*.png`` has the two choices ("/shoes/",) and (".png" + `TEXT_STOP`,).
    is_folded : bool
        They are folded, and to be found in the folded text.
    is_decided : bool
        Finding a needle of the only choice is enough; without choices: the predicate holds for every text.
    """

    choices: tuple[Choice, ...]
    is_folded: bool
    is_decided: bool

    @property
    def needles(self) -> Choice:
        """The first choice; empty if the predicate may hold on any text."""
        return self.choices[0] if self.choices else ()

    def rarest(self, chance: Callable[[bytes], float]) -> int:
        """Return the number of the choice that is least likely to be found."""
        chances = [sum(map(chance, choice)) for choice in self.choices]
        return chances.index(min(chances))


def chances_by_rules(predicates: Iterable[Needles]) -> dict[bytes, float]:
    """Guess how likely each needle is to occur, given only the predicates of its attribute.

    A needle that many patterns share, such as the host name of URLs, is likely to be in many texts.
    """
    uses = Counter([needle for needles in predicates for choice in needles.choices for needle in choice])
    total = uses.total() + 10  # a few predicates say little
    return {needle: min(count / total + BYTE_CHANCE ** len(needle), 1.0) for needle, count in uses.items()}


def with_inner_boundaries(text: bytes) -> bytes:
    """Return a needle, or a text between its anchors, with `WORD_BOUNDARY` at each boundary inside it."""
    return _INNER_BOUNDARY.sub(WORD_BOUNDARY, text)


def needles_of(predicate: Predicate, with_boundaries: bool = False) -> Needles:
    """Return the needles of a canonical predicate of kind TEXT that compiles.

    With `with_boundaries` the choices are the same, but needles may begin and end with `WORD_BOUNDARY`.
    """
    operator, is_folded = predicate.text_operator, predicate.ignore_case
    if operator == "matches words":
        return _needles_of_words(word_pattern_of(predicate))
    patterns = [
        constant.decode()
        for kind, constant in predicate.constants
        if kind is ValueKind.TEXT and isinstance(constant, bytes)
    ]
    if operator == "contains words":
        patterns = list(reading_of(predicate).phrases(patterns[0]))
    elif predicate.ignore_accents:
        patterns = [reading_of(predicate).pattern(operator, pattern) for pattern in patterns]
    if operator == "matches":
        choices, is_folded, is_decided = literals_of(patterns[0], is_folded, with_boundaries)
        return _encoded(map(sorted, choices[:CHOICES_MAX]), is_folded, is_decided)
    if is_folded:
        patterns = [fold(pattern) for pattern in patterns]
    if operator == "like":
        return _needles_of_like(patterns[0], is_folded)
    if operator in ("prefix", "suffix", "contains") and not patterns[0]:
        return Needles((), is_folded, True)
    if operator in ("=", "in", "prefix", "suffix", "contains", "contains words") and patterns:
        first = START if operator in ("=", "in", "prefix") else ""
        last = STOP if operator in ("=", "in", "suffix") else ""
        return _encoded([[first + pattern + last for pattern in patterns]], is_folded, True)
    return Needles((), is_folded, False)


def _needles_of_words(pattern: WordPattern) -> Needles:
    match pattern.terms:
        case [[only]] if SKIP not in only:  # most patterns
            return _encoded([[only]], pattern.is_folded, True)
    # The longest literals of a term's spellings are one choice, the second longest another, and so on.
    by_term = [list(zip(*map(literals_in, term), strict=False)) for term in pattern.terms]
    if by_term[1:]:  # a choice for each term, so that the rarest choice names a term
        return _encoded([one for choices in by_term for one in choices[:1]], pattern.is_folded, False)
    useful = [one for one in by_term[0] if " " not in one] or by_term[0]
    return _encoded(useful[:CHOICES_MAX], pattern.is_folded, pattern.is_literal)


def _needles_of_like(pattern: str, is_folded: bool) -> Needles:
    pieces = parse_like(pattern)
    for piece, at, template in ((pieces[0], 0, START + "{}"), (pieces[-1], -1, "{}" + STOP)):
        if piece and isinstance(piece[at], str):
            piece[at] = template.format(piece[at])
    parts = [part for piece in pieces for part in piece]
    literals = sorted(dict.fromkeys([part for part in parts if isinstance(part, str)]), key=len, reverse=True)
    is_decided = len(parts) == len(literals) == 1
    return _encoded([[literal] for literal in literals[:CHOICES_MAX]], is_folded, is_decided)


def _encoded(choices: Iterable[Iterable[str]], is_folded: bool, is_decided: bool) -> Needles:
    encoded = []
    for choice in choices:
        needles: dict[bytes, None] = {}
        for literal in choice:
            if len(literal) > NEEDLE_LENGTH_MAX and len(literal.strip(START + STOP)) > NEEDLE_LENGTH_MAX:
                literal, is_decided = literal[-NEEDLE_LENGTH_MAX - literal.endswith(STOP) :], False
            needles[literal.encode(errors="surrogateescape")] = None
        encoded.append(tuple(needles))
    return Needles(tuple(encoded), is_folded, is_decided)
