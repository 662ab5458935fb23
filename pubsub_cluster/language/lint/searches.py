"""Warns where the text of a search box does not mean what it seems to. A site can show these messages."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pubsub_cluster.language.dialects import filters_in
from pubsub_cluster.language.dialects.search_box import Search, query_of, read_search
from pubsub_cluster.language.dialects.search_query import parse_query
from pubsub_cluster.language.dialects.search_tokens import FIELD, PROXIMITY, QUOTES
from pubsub_cluster.language.lint.findings import Finding, cited
from pubsub_cluster.language.lint.search_readings import PHRASE, misreadings
from pubsub_cluster.language.subscription import decoded

SEARCH_CODE = "search_syntax"

# Parsing every search of a bulk load again would slow it down, so plain texts are passed over.
_TEXT = re.compile(rb'"(?:text|filter)"\s*:\s*"([^"]*+)')
_NOT_PLAIN = re.compile(rf"[!-&(-,/:-@\[-^`{{-~\uff00-\uffef{QUOTES}、≤≥]|[A-Z]{{2}}|\.[.tam]|dj\d|^[\W_]++$")
_OPERATORS = frozenset([b"or", b"and", b"not"])
_STAR = re.compile(r"(?<!\w)\w++\*(?!\d)")
_OUTSIDE_PHRASES = {
    r"(?<![^\s()])AND(?![^\s(])": "is searched for as a word. Leave it out: all words are required",
    r"(?<![^\s()])NOT(?![^\s(])": "is searched for as a word. To exclude a word, put a minus before it",
    r"(?<![^\s(])!(?=\w)": "excludes nothing. To exclude a word, put a minus before it",
    r"\|": "does not separate alternatives. Write OR",
    r"(?<!\w)\(": "does not group words here",
    rf"(?<=[^\s\d])~\d*|(?<!\S)(?:{PROXIMITY})(?!\S)": "does not find nearby or similar words here",
    rf"(?<![^\s(])[-+]?{FIELD}": "is searched for as text, and does not choose a field",
}


def search_findings(expression: bytes) -> Iterator[Finding]:
    """Yield the findings for the searches in a valid expression, which is encoded as JSON."""
    if not any(map(_may_mislead, _TEXT.findall(expression))):
        return
    for given in filters_in(decoded(expression)):
        if given["dialect"] != "search":
            continue
        search = read_search(given["filter"])
        if search.syntax == "full":
            query, doubts = parse_query(search.text, search.fields or ())
            found = [(typed, doubt.value) for doubt, typed in doubts.items()]
        else:
            query, doubts = query_of(Search(search.text)), {}
            found = list(_unread_operators(search.text))
        found += misreadings(search, query, doubts)
        yield from (Finding(SEARCH_CODE, f"{cited(typed)} {effect}.") for typed, effect in found)


def _may_mislead(text: bytes) -> bool:
    return not _OPERATORS.isdisjoint(text.lower().split()) or bool(
        _NOT_PLAIN.search(text.decode(errors="replace"))
    )


def _unread_operators(text: str) -> Iterator[tuple[str, str]]:
    outside = PHRASE.sub('""', text)
    for operator, effect in _OUTSIDE_PHRASES.items():
        if found := re.search(operator, outside):
            yield found[0], effect
    if found := _STAR.search(text):
        yield found[0], "finds only the whole word, because a star is ignored"
