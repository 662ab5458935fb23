"""A workload for each operator."""

import functools
import itertools

SMALL, LARGE = 150, 1_500


@functools.cache
def word(key):
    return "w" + "".join("bdfgkmnprt"[int(digit)] + "o" for digit in f"{key:05}")


def common(size):
    """Text that all rules and events share."""
    return "shop/" * size


def text(key, size):
    return {"v": f"{common(size)}{word(key)}/{common(size)}"}


def members(key, size, write):
    return ", ".join(write(key + 100_000 * more) for more in range(2 + 5 * size))


def number(key, size):
    return {"v": key, "u": 2}


def low(key, size):
    """A value that passes only the lowest thresholds."""
    return {"v": size * (key % 2) / 32, "u": 2}


EVERY_KEY = "".join(f"{key:04}" for key in range(LARGE))
TEXT_OPERATORS = {
    "=": lambda k, s: f"v = '{common(s)}{word(k)}/{common(s)}'",
    "in": lambda k, s: f"v IN ({members(k, s, lambda one: repr(text(one, s)['v']))})",
    "prefix": lambda k, s: f"v PREFIX '{common(s)}{word(k)}'",
    "suffix": lambda k, s: f"v SUFFIX '{word(k)}/{common(s)}'",
    "contains": lambda k, s: f"v CONTAINS '{common(s)}{word(k)}'",
    "words": lambda k, s: f"v CONTAINS WORDS '{common(s)}{word(k)}'",
    "like": lambda k, s: f"v LIKE '{common(s)}*{word(k)}*/'",
    "regex": lambda k, s: f"v MATCHES '^{common(s)}.*{word(k)}.'",
    "regex choice": lambda k, s: f"v MATCHES '/.*({word(k)}|{word(k + 100_000)}).*|{word(k)}x'",
}
MODIFIERS = ["", " IGNORE CASE", " IGNORE ACCENTS"]
OPERATORS = {
    f"{name}{modifier}": (lambda k, s, rule=rule, modifier=modifier: rule(k, s) + modifier, text)
    for (name, rule), modifier in itertools.product(TEXT_OPERATORS.items(), MODIFIERS)
} | {
    "stemmed": (lambda k, s: f"v CONTAINS WORDS '{word(k)}' STEMMED 'english'", text),
    "regex in either order": (
        lambda k, s: f"v MATCHES '{word(k)}.*marketplace|marketplace.*{word(k)}'",
        lambda k, s: {"v": f"marketplace {word(k)}"},
    ),
    "regex with boundaries": (
        lambda k, s: rf"v MATCHES r'(?i)\b{k:04}\b'",
        lambda k, s: {"v": f"{k:04} {EVERY_KEY}"},
    ),
    "number =": (lambda k, s: f"v = {k}", number),
    "number in": (lambda k, s: f"v IN ({members(k, s, str)})", number),
    "between": (lambda k, s: f"v BETWEEN {k} AND {k + s}", number),
    "threshold": (lambda k, s: f"v > {k / s}", low),
    "network": (
        lambda k, s: f"v IN_NETWORK '10.{k >> 8}.{k & 255}.0/{24 if s > 1 else 32}'",
        lambda k, s: {"v": f"10.{k >> 8}.{k & 255}.0"},
    ),
    "within": (
        lambda k, s: f"POINT(v, u) WITHIN {100 * s} m OF ({k % 40}, {k // 40})",
        lambda k, s: {"v": k % 40, "u": k // 40},
    ),
    "term >": (lambda k, s: f"v * u > {k / s}", low),
    "term =": (lambda k, s: f"v * u = {2 * k}", number),
    "cast": (lambda k, s: f"NUMBER(v) = {k}", lambda k, s: {"v": str(k)}),
}
