"""Warns where the text of a search box does not mean what it seems to. A site can show these messages."""

import re
from collections.abc import Iterator

from pubsub_cluster.language.dialects import filters_in
from pubsub_cluster.language.dialects.search_box import read_search
from pubsub_cluster.language.dialects.search_query import parse_query
from pubsub_cluster.language.dialects.search_tokens import QUOTES
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.lint.search_readings import misreadings
from pubsub_cluster.language.subscription import decoded
from pubsub_cluster.language.syntax.text_lexer import cited

SEARCH_CODE = "search_syntax"

# Parsing every search of a bulk load again would slow it down, so plain texts are passed over.
_TEXT = re.compile(rb'"(?:text|filter)"\s*:\s*"([^"]*+)')
_NOT_PLAIN = re.compile(rf"[!-&(-,/:-@\[-^`{{-~\uff00-\uffef{QUOTES}、≤≥]|[A-Z]{{2}}|\.[.tam]|dj\d|^[\W_]++$")
_OPERATORS = frozenset([b"or", b"and", b"not"])


def search_findings(expression: bytes) -> Iterator[Finding]:
    """Yield the findings for the searches in a valid expression, which is encoded as JSON."""
    if not any(map(_may_mislead, _TEXT.findall(expression))):
        return
    for given in filters_in(decoded(expression)):
        if given["dialect"] != "search":
            continue
        search = read_search(given["filter"])
        if search.syntax != "full":
            continue
        query, doubts = parse_query(search.text, search.fields or ())
        found = [(typed, doubt.value) for doubt, typed in doubts.items()]
        found += misreadings(search, query, doubts)
        yield from (Finding(SEARCH_CODE, f"{cited(typed)} {effect}.") for typed, effect in found)


def _may_mislead(text: bytes) -> bool:
    return not _OPERATORS.isdisjoint(text.lower().split()) or bool(
        _NOT_PLAIN.search(text.decode(errors="replace"))
    )
