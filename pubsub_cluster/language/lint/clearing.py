"""Finds a ``clear_when`` that is valid, but cannot end a match. Each later alarm would then be silenced."""

from __future__ import annotations

import re

from pubsub_cluster.language.dialects import filters_in
from pubsub_cluster.language.dialects.search_box import read_search
from pubsub_cluster.language.lint.findings import CLEAR_CODE, Finding
from pubsub_cluster.language.lint.rules import span_of
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import decoded

COMPARISONS_MAX = 400  # of literals, for one subscription
IMPLIES_RULE = Finding(
    CLEAR_CODE,
    "every event that satisfies it also matches the rule, so a match never ends. Check its direction.",
)
READ_AS_WORDS = Finding(
    CLEAR_CODE,
    "it looks like a comparison, but the dialect makes it words to search for. Omit `dialect`, and give the "
    'rule as {"dialect": "search", "filter": ...}.',
)
_COMPARISON = re.compile(r"[\w`\]] ?(?:[<>!=]?=|[<>]) ?[-\w'\"]|\bEXISTS \w")


def is_read_as_words(condition: bytes) -> bool:
    """Return whether a valid expression, encoded as JSON, has a search that looks like a comparison."""
    filters = filters_in(decoded(condition)) if b'"search"' in condition else ()
    return any(
        one["dialect"] == "search" and _COMPARISON.search(read_search(one["filter"]).text) for one in filters
    )


def implies(condition: NormalForm, rule: NormalForm) -> bool:
    """Return whether equal predicates and nested ranges show that all events of one satisfy the other."""
    given, wanted = condition.clauses or (), rule.clauses or ()
    if not given or sum(map(len, given)) * sum(map(len, wanted)) > COMPARISONS_MAX:
        return False

    def follows(first: int, second: int) -> bool:
        inner, outer = condition.predicates[first >> 1], rule.predicates[second >> 1]
        if (first ^ second) & 1:
            return False
        if inner == outer:
            return True
        narrow, wide = (
            span_of(one, EMPTY_SCHEMA) for one in ((outer, inner) if first & 1 else (inner, outer))
        )
        return bool(
            narrow and wide and narrow[0] == wide[0] and wide[1] <= narrow[1] and narrow[2] <= wide[2]
        )

    return all(
        any(all(any(follows(one, other) for one in clause) for other in needed) for needed in wanted)
        for clause in given
    )
