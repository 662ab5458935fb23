"""Tells a misspelt name, such as ``pirce``, from another name that resembles it, such as ``service``."""

import re

_WORD = re.compile(r"\d+|[A-Z]?[^\W\dA-Z_]+|[A-Z]+(?![a-z])")
_SHORT_WORD_MAX = 2  # src_id and src_ip
_SHORT_NAME_MAX = 3  # cpc and cpm
_SWAPPED_WORD_MAX = 7  # altitude and latitude
_LONG_WORD_MIN = 9  # leaves room for a second slip


def is_slip(name: str, declared: str) -> bool:
    """Return whether `name` differs from `declared` only in case and separators, or by a typo in one word.

    A typo adds, drops or changes a letter, or swaps two. Names that differ in a digit, a short word or the
    first letter of a word are usually both meant: ``line1`` and ``line2``, ``date`` and ``rate``.
    """
    words, known = ([word.lower() for word in _WORD.findall(each)] for each in (name, declared))
    if len(words) != len(known):
        return "".join(words) == "".join(known)
    different = [(word, other) for word, other in zip(words, known, strict=True) if word != other]
    short_max = _SHORT_WORD_MAX if len(known) > 1 else _SHORT_NAME_MAX
    return not different or (len(different) == 1 and _is_typo(*different[0], short_max))


def _is_typo(word: str, known: str, short_max: int) -> bool:
    if word.isdecimal() or known.isdecimal():
        return False
    if word[0] != known[0] or max(len(word), len(known)) <= short_max:
        return _is_swap(word, known) and len(known) <= _SWAPPED_WORD_MAX
    return _is_within(word, known, 2 if len(known) >= _LONG_WORD_MIN else 1)


def _is_swap(word: str, known: str) -> bool:
    return sorted(word) == sorted(known) and _is_within(word, known, 1)


def _is_within(word: str, known: str, typo_count: int) -> bool:
    while word and known and word[0] == known[0]:
        word, known = word[1:], known[1:]
    if not word or not known or not typo_count:
        return len(word) + len(known) <= typo_count
    rests = [(word[1:], known), (word, known[1:]), (word[1:], known[1:])]
    if word[:2] == known[1::-1]:
        rests.append((word[2:], known[2:]))
    return any(_is_within(*rest, typo_count - 1) for rest in rests)
