"""Converts between stored expressions and the text in the console's editor."""

import json
from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.gateway.console.outlines import outlines_of, without_positions
from pubsub_cluster.gateway.console.search_form import search_form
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
    # A search with settings needs `_fields` or JSON: in its dialect, all of the text is searched for.
    if dialect and (dialect != "search" or isinstance(expression["filter"], str)):
        written = expression["filter"]
        text = written if isinstance(written, str) else json.dumps(written, indent=2, ensure_ascii=False)
        return {"text": text, "dialect": dialect}
    return {"text": _native_text(expression, limits), "dialect": ""}


def _fields(expression: Any, limits: Limits) -> dict[str, Any]:
    """Like `editable`, but a search is its typed text, with ``settings`` and ``filter``."""
    if (form := search_form(expression)) is None:
        return editable(expression, limits)
    rest = "" if form.filter is None else _native_text(form.filter, limits)
    return {"text": form.text, "dialect": "search", "settings": form.settings, "filter": rest}


def editable_pair(expression: Any, clear_when: Any, limits: Limits) -> dict[str, Any]:
    """Return the editor's fields. Two expressions that differ in dialect or settings are edited as JSON."""
    found = _fields(expression, limits)
    if clear_when is None:
        return found | {"clear_when": ""}
    other = _fields(clear_when, limits)
    if not other.get("filter") and all(other.get(key) == found.get(key) for key in ("dialect", "settings")):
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


def summary(expression: Any, limits: Limits) -> dict[str, Any]:
    """Return the editor's fields for one expression, shortened for a table."""
    found = _fields(expression, limits)
    if not found["dialect"] and any(filters_in(expression)):
        found["text"] = _outline(expression, limits)
    if outlines := outlines_of(expression, limits):
        native = "filter" if found["dialect"] else "text"
        found |= {"outlines": outlines, native: without_positions(found[native])}
    for key in ("text", "filter"):
        if len(found.get(key, "")) > SUMMARY_LENGTH_MAX:
            found[key] = f"{found[key][:SUMMARY_LENGTH_MAX]}…"
    return found


def _outline(node: Any, limits: Limits, is_operand: bool = False) -> str:
    """Write a combination of searches with their typed texts. It is for reading, and cannot be parsed."""
    if dialect_of(node):
        return f"{node['dialect']} “{_fields(node, limits)['text']}”"
    if "not" in node:
        return f"NOT {_outline(node['not'], limits, True)}"
    for key in ("and", "or"):
        if node.get(key):
            text = f" {key.upper()} ".join(_outline(one, limits, True) for one in node[key])
            return f"({text})" if is_operand else text
    return _native_text(node, limits)
