"""Translates a wrapped filter into an expression tree, by calling the front end of its dialect.

Each front end is a function that takes the filter and the limits. Its tree is checked afterwards like any
other (`syntax.wellformed`), so a dialect cannot produce a rule that the native forms would refuse.
"""

from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.dialects import check_dialect
from pubsub_cluster.language.dialects.lambda_filters import translate_pattern_or_criteria
from pubsub_cluster.language.dialects.search_box import translate_search
from pubsub_cluster.language.dialects.service_bus import translate_filter
from pubsub_cluster.language.dialects.sns import translate_policy
from pubsub_cluster.language.dialects.sql import translate_selector
from pubsub_cluster.language.expression import Expression

_FRONT_ENDS = {
    "eventbridge": translate_pattern_or_criteria,
    "sns": translate_policy,
    "sql": translate_selector,
    "servicebus": translate_filter,
    "search": translate_search,
}


def translate(wrapped: dict[str, Any], limits: Limits) -> Expression:
    """Return the tree of ``{"dialect": ..., "filter": ...}``, which still needs `check_tree`.

    Raises
    ------
    ExpressionError, LimitError
        A `TextSyntaxError` has the position in the filter.
    """
    if wrapped.keys() != {"dialect", "filter"}:
        raise ExpressionError("wrong members for a filter", seen=list(wrapped), limit=["dialect", "filter"])
    check_dialect(wrapped["dialect"])
    return _FRONT_ENDS[wrapped["dialect"]](wrapped["filter"], limits)
