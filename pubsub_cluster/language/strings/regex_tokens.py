"""Splits a pattern that RE2 has accepted into tokens, to find its literals and to compile it."""

import re

_NUMBER = "(?:0|[1-9][0-9]{0,8})"
TOKEN = re.compile(
    rf"""(?P<text>[^\\\[(){{|*+?.^$]+)
    | (?P<repeat>(?:[*+?]|\{{{_NUMBER}(?:,{_NUMBER}?)?\}})\??)
    | \\Q(?P<quoted>.*?)(?:\\E|\Z)
    | \\x(?P<code>\{{[0-9a-fA-F]+\}}|[0-9a-fA-F]{{2}})
    | (?P<unknown>\.|\\[pP](?:\{{[^}}]*\}}|.)|\\[0-7]{{1,3}}|\\[dDsSwWC])
    | (?P<assertion>[$^]|\\[AzbB])
    | \\(?P<escaped>.)
    | \[(?P<members>\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+)\]
    | (?P<flags>\(\?[a-zA-Z-]*\))
    | (?P<open>\((?:\?[a-zA-Z-]*:|\?P?<[^>]*>)?)
    | (?P<other>.)""",
    re.VERBOSE | re.DOTALL,
)
"""The name of the group that matched is the token's kind."""
CONTROLS = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
"""The character that each escaped letter stands for."""


def repeat_bounds(repeat: str) -> tuple[int, int | None]:
    """Return the least and the most copies that a token such as ``+?`` or ``{2,5}`` allows; None for any."""
    bounds = {"*": "0,", "+": "1,", "?": "0,1"}.get(repeat[0]) or repeat.strip("{}?")
    most = bounds.rpartition(",")[2]
    return int(bounds.partition(",")[0]), int(most) if most else None


def is_ascii_only(pattern: str) -> bool:
    """Return whether a pattern names only ASCII, without reading its tokens. It may wrongly say no."""
    return pattern.isascii() and not re.search(r"\\[pP]|\\x(?:\{|[89a-fA-F])", pattern)
