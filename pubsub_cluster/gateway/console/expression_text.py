"""Converts between stored expressions and the text in the console's editor."""

from __future__ import annotations

import json
from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.dialects import dialect_of, filters_in, in_dialect
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.text_form import format_text

SUMMARY_LENGTH_MAX = 300


def parse(text: str, dialect: str) -> Any:
    """Return the editor's text as an expression; raises `ExpressionError` for broken JSON."""
    if dialect or not text.lstrip().startswith("{"):
        return in_dialect(text, dialect or None)
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ExpressionError(f"the expression is not valid JSON: {error}") from None


def editable(expression: Any, limits: Limits) -> dict[str, str]:
    """Return ``text`` and ``dialect``. The native JSON form becomes the text form."""
    dialect = dialect_of(expression)
    # A search with settings is edited as JSON: in its dialect, all of the editor's text is searched for.
    if dialect and (dialect != "search" or isinstance(expression["filter"], str)):
        written = expression["filter"]
        text = written if isinstance(written, str) else json.dumps(written, indent=2, ensure_ascii=False)
        return {"text": text, "dialect": dialect}
    return {"text": _native_text(expression, limits), "dialect": ""}


def editable_pair(expression: Any, clear_when: Any, limits: Limits) -> dict[str, str]:
    """Add ``clear_when`` to `editable`. The editor has one dialect, so two that differ are edited as JSON."""
    found = editable(expression, limits)
    if clear_when is None:
        return found | {"clear_when": ""}
    if (other := editable(clear_when, limits))["dialect"] == found["dialect"]:
        return found | {"clear_when": other["text"]}
    return {
        "text": _native_text(expression, limits),
        "dialect": "",
        "clear_when": _native_text(clear_when, limits),
    }


def _native_text(expression: Any, limits: Limits) -> str:
    if any(filters_in(expression)):  # the text form has no dialects, so saving it would lose the filters
        return json.dumps(expression, indent=2, ensure_ascii=False)
    return expression if isinstance(expression, str) else format_text(expression_from_any(expression, limits))


def summary(expression: Any, limits: Limits) -> dict[str, str]:
    """Like `editable`, but shortened for a table."""
    found = editable(expression, limits)
    if len(found["text"]) > SUMMARY_LENGTH_MAX:
        found["text"] = f"{found['text'][:SUMMARY_LENGTH_MAX]}…"
    return found
