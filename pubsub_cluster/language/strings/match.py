"""Compiles string predicates to Python functions that run in time linear in the input.

A `like` pattern is split at its stars, and the segments are searched from left to right; the earliest
occurrence is always the best. A segment with `?` inside costs up to its length per input character, so it is
limited to `LIKE_SEGMENT_MAX`. `matches` uses RE2, with at most `PATTERN_STEPS_MAX` instructions. With
`ignore_case`, the pattern is folded once and the input on each call; RE2 does its own folding.
"""

import contextlib
import ipaddress
import re
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from typing import Any, NamedTuple

import re2

from pubsub_cluster.base.budget import spend_pattern
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import (
    LIKE_SEGMENT_MAX,
    LIKE_SEGMENTS_MAX,
    PATTERN_MEMORY_BYTES_MAX,
    PATTERN_STEPS_MAX,
    check_limit,
)
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.language.strings.accents import unaccented
from pubsub_cluster.language.strings.reading import AS_WRITTEN, Reading, reading_for, reading_of
from pubsub_cluster.language.strings.word_patterns import (
    WordPattern,
    is_found,
    literals_in,
    word_pattern,
    word_pattern_of,
)
from pubsub_cluster.language.values import fold

type TextTest = Callable[[str], bool]

_ESCAPE = re.compile(r"\\(?:x\{0*([0-9A-Fa-f]{3,})\}|.)", re.DOTALL)
_CLASS = re.compile(
    r"(\[\^?+\]?+(?:\[:\^?[a-z]++:\]|\\.|[^]\\])*+\]|\\[DsSwW])|\\Q.*?(?:\\E|\Z)|\\.", re.DOTALL
)

STEP_S = 1e-8  # per instruction and character, when RE2 cannot use its cache
MEMORY_BYTES_MIN, MEMORY_BYTES_PER_STEP = 256 << 10, 4 << 10

ANY_CHARACTER = object()  # `?` of a like pattern

_rewritten = lru_cache(8)(Reading.text)  # predicates take turns on the same few texts


def compile_text(predicate: Predicate) -> TextTest:
    """Return the test of a canonical text predicate.

    Parameters
    ----------
    predicate : Predicate
        Of kind TEXT; its attribute is not looked at.

    Returns
    -------
    callable of str to bool
        Never raises, for any valid Unicode text.

    Raises
    ------
    ExpressionError
        A regular expression that RE2 refuses, or no CIDR network.
    LimitError
        A regular expression or a wildcard pattern is too large.
    """
    return _after_rewriting(reading_of(predicate), compile_rewritten(predicate))


def compile_rewritten(predicate: Predicate) -> TextTest:
    """As `compile_text`, for texts that the predicate's `Reading` has already rewritten."""
    if predicate.kind is not PredicateKind.TEXT:
        raise ValueError(f"not a text predicate: {predicate}")
    patterns = tuple(
        constant.decode() if isinstance(constant, bytes) else "" for _, constant in predicate.constants
    )
    operator, ignore_case, reading = predicate.text_operator, predicate.ignore_case, reading_of(predicate)
    if operator == "matches words":
        return _compile_words(word_pattern_of(predicate), patterns[0])
    if operator in ("in", "="):
        return compile_member(set(map(reading.text, patterns)), ignore_case)
    return _compile_operator(operator, patterns[0], ignore_case, reading)


def compile_operator(
    operator: str,
    pattern: str,
    ignore_case: bool = False,
    ignore_accents: bool = False,
    stemmed: str | None = None,
) -> TextTest:
    """Return the test of a text operator with `pattern`.

    Raises
    ------
    ExpressionError, LimitError
        As `compile_text`.
    """
    reading = reading_for(operator, pattern, ignore_accents, stemmed)
    if operator == "matches words":
        words = word_pattern(pattern, ignore_case or stemmed is not None, reading)
        return _after_rewriting(reading, _compile_words(words, pattern))
    return _after_rewriting(reading, _compile_operator(operator, pattern, ignore_case, reading))


def comparable(text: str, ignore_case: bool, ignore_accents: bool) -> str:
    """Return a text without the differences that are ignored."""
    text = unaccented(text) if ignore_accents else text
    return fold(text) if ignore_case else text


def _after_rewriting(reading: Reading, test: TextTest) -> TextTest:
    return test if reading == AS_WRITTEN else lambda text: test(_rewritten(reading, text))


def _compile_words(pattern: WordPattern, written: str) -> TextTest:
    if not pattern.is_literal:
        return partial(is_found, pattern, written)
    return _compile_any([literals_in(one)[0] for one in pattern.terms[0]], pattern.is_folded)


def _compile_any(substrings: Iterable[str], ignore_case: bool) -> TextTest:
    tests = [_compile_contains(one, ignore_case) for one in substrings]
    return tests[0] if len(tests) == 1 else lambda text: any(test(text) for test in tests)


def _compile_operator(operator: str, pattern: str, ignore_case: bool, reading: Reading) -> TextTest:
    if reading.by_words:
        return _compile_any(reading.phrases(pattern), ignore_case)
    pattern = reading.pattern(operator, pattern)
    if operator == "prefix":
        return _compile_prefix(pattern, ignore_case)
    if operator == "suffix":
        return _compile_suffix(pattern, ignore_case)
    if operator == "contains":
        return _compile_contains(pattern, ignore_case)
    if operator == "like":
        return compile_like(pattern, ignore_case)
    if operator == "matches":
        return compile_matches(pattern, ignore_case)
    if operator == "in_network":
        return compile_in_network(pattern)
    raise ValueError(f"not a text operator: {operator!r}")


def compile_member(texts: set[str], ignore_case: bool) -> TextTest:
    """Return the test that a text is one of `texts`."""
    if not ignore_case:
        return texts.__contains__
    folded = {fold(text) for text in texts}
    return lambda text: fold(text) in folded


def _compile_prefix(pattern: str, ignore_case: bool) -> TextTest:
    if ignore_case:
        folded = fold(pattern)
        return lambda text: fold(text).startswith(folded)
    return lambda text: text.startswith(pattern)


def _compile_suffix(pattern: str, ignore_case: bool) -> TextTest:
    if ignore_case:
        folded = fold(pattern)
        return lambda text: fold(text).endswith(folded)
    return lambda text: text.endswith(pattern)


def _compile_contains(pattern: str, ignore_case: bool) -> TextTest:
    if ignore_case:
        folded = fold(pattern)
        return lambda text: folded in fold(text)
    return lambda text: pattern in text


def compile_matches(pattern: str, ignore_case: bool = False) -> TextTest:
    """Return the unanchored search of an RE2 pattern.

    Raises
    ------
    ExpressionError
        RE2 refuses the pattern: its syntax, or a compiled size beyond `PATTERN_MEMORY_BYTES_MAX`.
    LimitError
        It has more than `PATTERN_STEPS_MAX` steps.
    """
    check_deadline(pattern)
    compiled = _compile_re2(pattern, ignore_case)
    search, character_s = compiled.search, STEP_S * _steps(compiled, pattern, ignore_case)

    def holds(text: str) -> bool:
        check_deadline(pattern, character_s * len(text))
        return search(text.encode()) is not None

    return holds


def compile_in_network(network_text: str) -> TextTest:
    """Return the test that a text is an IP address inside a CIDR network.

    Host bits in the network are ignored. An IPv4-mapped IPv6 address is also its IPv4 address; any text that
    is no address is outside.

    Raises
    ------
    ExpressionError
        `network_text` is no network.
    """
    try:
        network = ipaddress.ip_network(network_text, strict=False)
    except ValueError:
        raise ExpressionError(
            "the constant of in_network is not a CIDR network",
            seen=network_text,
            remedy='Write it as "10.0.0.0/8" or "2001:db8::/32".',
        ) from None
    version = network.version
    prefix, host_bits = int(network.network_address), network.max_prefixlen - network.prefixlen
    prefix >>= host_bits

    def inside(text: str) -> bool:
        try:
            address = ipaddress.ip_address(text)
        except ValueError:
            return False
        if version == 4 and isinstance(address, ipaddress.IPv6Address):
            address = address.ipv4_mapped or address
        return address.version == version and int(address) >> host_bits == prefix

    return inside


def parse_like(pattern: str) -> list[list[object]]:
    """Cut a wildcard pattern at its stars into pieces; a piece is a list of texts and `ANY_CHARACTER`.

    A backslash takes the next character literally; a backslash at the very end is itself.
    """
    pieces: list[list[object]] = [[]]
    literal: list[str] = []

    def end_literal() -> None:
        if literal:
            pieces[-1].append("".join(literal))
            literal.clear()

    chars = iter(pattern)
    for char in chars:
        if char == "\\":
            literal.append(next(chars, "\\"))
        elif char == "*":
            end_literal()
            pieces.append([])
        elif char == "?":
            end_literal()
            pieces[-1].append(ANY_CHARACTER)
        else:
            literal.append(char)
    end_literal()
    return pieces


def compile_like(pattern: str, ignore_case: bool = False) -> TextTest:
    """Return the test of a wildcard pattern against the whole text.

    Raises
    ------
    LimitError
        More characters than `LIKE_SEGMENT_MAX` between two stars, or than `LIKE_SEGMENTS_MAX` in all, where
        a ``?`` stands within.
    """
    # Folding keeps the length of a text, so `?` stays one character, and nothing folds to a wildcard.
    pieces = parse_like(fold(pattern) if ignore_case else pattern)
    test = _like_with_stars(_Like.of(pieces)) if len(pieces) > 1 else _like_without_star(pieces[0])
    character_s = STEP_S * min(len(pattern), LIKE_SEGMENT_MAX) if "?" in pattern else 0.0

    def holds(text: str) -> bool:
        check_deadline(pattern, character_s * len(text))
        return test(fold(text) if ignore_case else text)

    return holds


def _placed(piece: list[object]) -> tuple[int, list[tuple[int, str]]]:
    """Return a segment's length and its literals with their offsets."""
    size = 0
    literals: list[tuple[int, str]] = []
    for part in piece:
        if isinstance(part, str):
            literals.append((size, part))
            size += len(part)
        else:
            size += 1
    return size, literals


def _like_without_star(piece: list[object]) -> TextTest:
    size, literals = _placed(piece)
    return lambda text: len(text) == size and all(text.startswith(part, at) for at, part in literals)


class _Segment(NamedTuple):
    """The part between two stars: skip at least `gap` characters, then find `needle` of length `size`."""

    gap: int
    needle: str | re.Pattern[str]
    size: int


class _Like(NamedTuple):
    """A parsed pattern with stars; each run of wildcards becomes a minimum gap."""

    head: list[object]
    segments: list[_Segment]
    last_gap: int
    tail: list[object]

    @classmethod
    def of(cls, pieces: list[list[object]]) -> _Like:
        segments: list[_Segment] = []
        gap = patterns_size = 0
        for piece in pieces[1:-1]:
            texts = [i for i, part in enumerate(piece) if isinstance(part, str)]
            if not texts:
                gap += len(piece)
                continue
            inner = piece[texts[0] : texts[-1] + 1]
            size, literals = _placed(inner)
            needle: str | re.Pattern[str] = literals[0][1]
            if len(inner) > 1:
                patterns_size += size
                _check_segments(
                    size, LIKE_SEGMENT_MAX, "in one segment that contains ? and lies between two stars"
                )
                _check_segments(
                    patterns_size, LIKE_SEGMENTS_MAX, "in all segments that contain ? and lie between stars"
                )
                # Without alternatives and repeats there is nothing that could backtrack.
                spelt = "".join(re.escape(part) if isinstance(part, str) else "." for part in inner)
                needle = re.compile(spelt, re.DOTALL)
            segments.append(_Segment(gap + texts[0], needle, size))
            gap = len(piece) - texts[-1] - 1
        return cls(pieces[0], segments, gap, pieces[-1])


def _check_segments(size: int, limit: int, where: str) -> None:
    check_limit(
        "like_segment_max",
        size,
        limit,
        f"LIKE pattern characters {where}",
        "Shorten the pattern, or join several by AND.",
    )


def _like_with_stars(like: _Like) -> TextTest:
    head_size, head = _placed(like.head)
    tail_size, tail = _placed(like.tail)
    segments, last_gap = like.segments, like.last_gap
    size_min = head_size + tail_size + last_gap + sum(segment.gap + segment.size for segment in segments)

    def holds(text: str) -> bool:
        stop = len(text) - tail_size
        if len(text) < size_min:
            return False
        if not all(text.startswith(part, at) for at, part in head):
            return False
        if not all(text.startswith(part, stop + at) for at, part in tail):
            return False
        at = head_size
        for gap, needle, size in segments:
            if isinstance(needle, str):
                at = text.find(needle, at + gap, stop)
            else:
                found = needle.search(text, at + gap, stop)
                at = found.start() if found else -1
            if at < 0:
                return False
            at += size
        return at + last_gap <= stop

    return holds


def _compile_re2(pattern: str, ignore_case: bool) -> Any:
    spend_pattern(pattern)
    try:
        compiled = _with_fitting_cache(pattern, ignore_case)
    except re2.error as refused:
        said = refused.args[0] if refused.args else ""
        reason = said.decode(errors="replace") if isinstance(said, bytes) else str(said)
        raise ExpressionError(
            f"the pattern does not compile: {reason[:200]}",
            seen=pattern,
            remedy="The syntax is RE2's: no back references, no look-around, bounded size.",
        ) from None
    spend_pattern(pattern, compiled.programsize)
    check_limit(
        "pattern_steps_max",
        _steps(compiled, pattern, ignore_case),
        PATTERN_STEPS_MAX,
        "steps in a regular expression",
        "Simplify it; counted repetitions cost the most.",
    )
    return compiled


def _with_fitting_cache(pattern: str, ignore_case: bool) -> Any:
    """Compile a small pattern with a small state cache: RE2 bounds its memory only per pattern."""
    options = re2_options(ignore_case)
    options.max_mem = small_cache_bytes(pattern)
    with contextlib.suppress(re2.error):
        compiled = re2.compile(pattern, options)
        if MEMORY_BYTES_PER_STEP * compiled.programsize <= options.max_mem:
            return compiled
    return re2.compile(pattern, re2_options(ignore_case))


def small_cache_bytes(pattern: str) -> int:
    """Return the memory for a pattern that compiles to about one instruction per character."""
    return min(MEMORY_BYTES_MIN + MEMORY_BYTES_PER_STEP * len(pattern), PATTERN_MEMORY_BYTES_MAX)


def re2_options(ignore_case: bool) -> Any:
    """Return the options that all patterns are compiled with."""
    options = re2.Options()
    options.log_errors = False
    options.max_mem = PATTERN_MEMORY_BYTES_MAX
    options.never_capture = True
    options.case_sensitive = not ignore_case
    return options


def _steps(compiled: Any, pattern: str, ignore_case: bool) -> int:
    """Count a pattern's instructions, weighted by their cost.

    A UTF-8 class compiles to hundreds, of which only one is active at a time, so count in Latin-1.
    There a class has one for each range. Those after the first start no thread, and cost less than half.
    """
    steps: int = compiled.programsize
    if steps <= PATTERN_STEPS_MAX:
        return steps
    options = re2_options(ignore_case)
    options.encoding = re2.Options.Encoding.LATIN1
    pattern = _ESCAPE.sub(_in_latin_1, pattern)
    with contextlib.suppress(re2.error):
        steps = re2.compile(pattern.encode(), options).programsize
        if steps > PATTERN_STEPS_MAX:
            one_range_each = _CLASS.sub(lambda found: "[0-9]" if found[1] else found[0], pattern)
            steps = (steps + re2.compile(one_range_each.encode(), options).programsize) // 2
    return steps


def _in_latin_1(escape: re.Match[str]) -> str:
    return r"\xff" if escape[1] else escape[0]
