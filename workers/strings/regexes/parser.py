r"""Reads a regular expression as the steps that the kernel can take.

RE2 has accepted every pattern, and tests those that are refused here: very large ones, and those with
characters beyond ASCII, ``\p``, ``\B``, ``\C``, octal codes or a class such as ``[:^alpha:]``.
"""

import re
from functools import lru_cache
from typing import NamedTuple, TypeAlias

from pubsub_cluster.language.strings.regex_tokens import CONTROLS, TOKEN, repeat_bounds
from pubsub_cluster.workers.kernels.strings import regex as kernels
from pubsub_cluster.workers.kernels.strings.positions import WORD_BITS

COPIES_MAX = 64
"""Of a group with a counted repetition."""
TAKEN_MAX = WORD_BITS - 1
"""Characters that one instruction can advance by."""
_ANY = (2 << kernels.OTHER) - 1  # a class is a mask of the bytes in it


def _mask_of(ranges: str) -> int:
    """Return the class of some ranges, each written as its first and its last character."""
    return sum(
        (2 << ord(high)) - (1 << ord(low)) for low, high in zip(ranges[::2], ranges[1::2], strict=True)
    )


_UPPER, _LOWER = _mask_of("AZ"), _mask_of("az")
_PERL = {r"\d": _mask_of("09"), r"\s": _mask_of("\t\n\f\r  "), r"\w": _mask_of("09AZ__az")}
_POSIX = {
    "alnum": "09AZaz",
    "alpha": "AZaz",
    "ascii": "\0\x7f",
    "blank": "\t\t  ",
    "cntrl": "\0\x1f\x7f\x7f",
    "digit": "09",
    "graph": "!~",
    "lower": "az",
    "print": " ~",
    "punct": "!/:@[`{~",
    "space": "\t\r  ",
    "upper": "AZ",
    "word": "09AZ__az",
    "xdigit": "09AFaf",
}
_NAMED = _PERL | {name.upper(): _ANY ^ mask for name, mask in _PERL.items()}
_NAMED |= {f"[:{name}:]": _mask_of(ranges) for name, ranges in _POSIX.items()}
_ASSERTIONS = {"^": kernels.START, r"\A": kernels.START, "$": kernels.STOP, r"\z": kernels.STOP}
_ASSERTIONS[r"\b"] = kernels.BOUNDARY
_CHARACTER = r"\\x[0-7][0-9a-fA-F]|\\[afnrtv]|\\[^0-9A-Za-z]|(?!\[:)[^\\]"
_MEMBER = re.compile(rf"(\[:[a-z]+:\]|\\[dDsSwW])|({_CHARACTER})(?:-({_CHARACTER}))?|.", re.DOTALL)


class UnsupportedError(Exception):
    """The pattern is left to RE2."""


class Step(NamedTuple):
    """One instruction, without its registers."""

    operation: int
    size: int = 0  # its COUNT
    operands: tuple[int, ...] = ()


class Group(NamedTuple):
    """Alternatives, taken once or any number of times."""

    branches: list[list[Item]]
    is_loop: bool = False


Item: TypeAlias = Step | Group


def parse_regex(pattern: str, ignore_case: bool) -> list[Item]:
    """Return the items of an ASCII pattern, or raise `UnsupportedError`."""
    flags = {"i"} if ignore_case else set()
    branches: list[list[Item]] = [[]]
    enclosing, last = [], None  # a repetition applies to the items from `last` on
    for token in TOKEN.finditer(pattern):
        kind = str(token.lastgroup)
        text, items = token[kind], branches[-1]
        if kind == "repeat":
            if last is None:
                raise UnsupportedError
            items[last:], last = _repeated(items[last:], text), None
        elif kind == "flags":
            flags, last = _with_flags(flags, text[2:-1]), None
        elif kind == "open":
            enclosing.append((branches, flags))
            if len(enclosing) > kernels.REGISTERS_MAX:
                raise UnsupportedError
            flags = _with_flags(flags, text[2:-1]) if text.endswith(":") else flags
            branches, last = [[]], None
        elif kind == "other" and text == "|":
            branches.append([])
            last = None
        elif kind == "other" and text == ")":
            if not enclosing:
                raise UnsupportedError
            group = _either(branches)
            branches, flags = enclosing.pop()
            last = len(branches[-1])
            branches[-1] += group
        else:
            steps = _steps_of(kind, text, flags)
            items += steps
            last = len(items) - 1 if steps else None
    if enclosing:
        raise UnsupportedError
    return _either(branches)


def _either(branches: list[list[Item]]) -> list[Item]:
    return branches[0] if len(branches) == 1 else [Group(branches)]


def _with_flags(flags: set[str], change: str) -> set[str]:
    on, _, off = change.partition("-")
    return (flags | set(on)) - set(off)


def _steps_of(kind: str, text: str, flags: set[str]) -> list[Step]:
    """Return the steps of a token; the last one takes a single character."""
    if kind == "assertion" and text in _ASSERTIONS:
        return [Step(_ASSERTIONS[text], int("m" in flags and text in "^$"))]
    if kind == "unknown" and text == ".":
        return [Step(kernels.CLASS, 1, _ranges(_ANY if "s" in flags else _ANY ^ 1 << ord("\n")))]
    if kind == "members" or (kind == "unknown" and text in _NAMED):
        return [Step(kernels.CLASS, 1, _class_of(text, "i" in flags))]
    if kind == "code":
        text = chr(min(int(text.strip("{}"), 16), kernels.OTHER))
    elif kind == "escaped":
        text = CONTROLS.get(text, text)
    if kind in ("assertion", "unknown") or not text.isascii() or (kind == "other" and text != "{"):
        raise UnsupportedError
    if "i" in flags:
        letters = tuple([ord(char) | kernels.FOLDS * char.isalpha() for char in text.lower()])
    else:
        letters = tuple(text.encode())
    return [Step(kernels.LITERAL, len(part), part) for part in (letters[:-1], letters[-1:]) if part]


@lru_cache(1_024)
def _class_of(members: str, ignores_case: bool) -> tuple[int, ...]:
    mask = 0
    for name, low, high in _MEMBER.findall(members.removeprefix("^")):
        if not low and name not in _NAMED:
            raise UnsupportedError
        mask |= (2 << _code_of(high or low)) - (1 << _code_of(low)) if low else _NAMED[name]
    if "-[:" in members:  # a range that ends with "[", after which RE2 closes the class earlier
        raise UnsupportedError
    if ignores_case:
        mask |= (mask & _UPPER) << 32 | (mask & _LOWER) >> 32
    return _ranges(_ANY ^ mask if members.startswith("^") else mask)


def _code_of(character: str) -> int:
    if len(character) == 2:
        return ord(CONTROLS.get(character[1], character[1]))
    return ord(character) if len(character) == 1 else int(character[2:], 16)


@lru_cache(1_024)
def _ranges(mask: int) -> tuple[int, ...]:
    """Return a class as operands: ``width << 8 | lowest`` for each run of members."""
    runs = re.finditer("1+", f"{mask:b}"[::-1])
    return tuple([(len(run[0]) - 1) << 8 | run.start() for run in runs])


def _repeated(items: list[Item], repeat: str) -> list[Item]:
    least, most = repeat_bounds(repeat)
    more = kernels.UNLIMITED if most is None else most - least
    match items:
        case [Step(kernels.LITERAL, 1, (letter,))]:
            ranges = (letter & 0xDF, letter & 0xFF) if letter & kernels.FOLDS else (letter,)
        case [Step(kernels.CLASS, 1, ranges)]:
            pass
        case _:
            if (most or least) > COPIES_MAX:
                raise UnsupportedError
            return items * least + ([Group([items], True)] if most is None else [Group([items, []])] * more)
    taken = [Step(kernels.CLASS, min(least - at, TAKEN_MAX), ranges) for at in range(0, least, TAKEN_MAX)]
    return [*taken, Step(kernels.RUN, more, ranges)] if more else [*taken]
