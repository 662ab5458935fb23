"""Parses subscription files, one subscription per line, for the CLI and the pipeline.

`read_item` lists the accepted forms. Expressions are validated later, when they are subscribed.
"""

from __future__ import annotations

from typing import Any

import msgspec
import orjson

from pubsub_cluster.language.errors import ExpressionError
from pubsub_cluster.language.timestamps import parse_timestamp
from pubsub_cluster.protocol.change_items import ChangeItem

OPTIONAL_KEYS = ("id", "owner", "valid_from", "valid_until", "metadata")
ITEM_KEYS = frozenset({"expr", *OPTIONAL_KEYS})
COMMENT_STARTS = (b"#", b"--", b"//")
_EXPRESSION_SYNONYMS = frozenset({"expression", "query", "filter", "condition", "rule", "Expr"})

_raw = msgspec.json.Decoder(msgspec.Raw).decode
_item = msgspec.json.Decoder(ChangeItem).decode


def read_item(line: bytes, owner: str | None, as_it_is: bool = False) -> dict[str, Any] | None:
    """Return the subscription of one line, as `Client.subscribe_many` takes it; None if it has none.

    A line is ``{"expr": ..., "id": ..., "owner": ..., "valid_from": ..., "valid_until": ...}``, an expression
    in JSON form, a JSON string that holds the text form, or the text form itself. `as_it_is` leaves an
    expression in JSON form undecoded where that can be, for a client to send. Blank lines and comments are
    skipped, and an integer id or owner becomes text.

    Raises
    ------
    ExpressionError, WindowError
        The line or one of its timestamps is malformed.
    """
    line = line.strip()
    if not line or line.startswith(COMMENT_STARTS):
        return None
    item = _plain_item(line) if as_it_is else None
    if item is None:
        item = _any_item(line)
    for name in ("valid_from", "valid_until"):
        if isinstance(item.get(name), str):
            item[name] = parse_timestamp(f"`{name}`", item[name])
    for name in ("id", "owner"):
        if type(item.get(name)) is int:
            item[name] = str(item[name])
    if owner is not None:
        item.setdefault("owner", owner)
    return item


def _plain_item(line: bytes) -> dict[str, Any] | None:
    """Read a line of ASCII that is an expression in JSON form, or an object with one; None for all others.

    The expression stays as it is: the cluster reads it.
    """
    if not line.isascii() or line[:1] != b"{":
        return None
    try:
        if b'"expr"' not in line:
            return {"expr": orjson.Fragment(bytes(_raw(line)))} if b'"op"' in line else None
        item = _item(line)
    except (msgspec.MsgspecError, RecursionError):
        return None
    return {**item.body(), "expr": orjson.Fragment(bytes(item.expr))}


def _any_item(line: bytes) -> dict[str, Any]:
    if line[:1] not in (b"{", b'"', b"["):
        item: dict[str, Any] = {"expr": _text(line)}
    else:
        found = _json(line)
        if isinstance(found, str):
            item = {"expr": found}
        elif not isinstance(found, dict):
            raise ExpressionError("the line is a list", seen=found, remedy="Write one expression per line.")
        elif "expr" not in found and found.keys() & (ITEM_KEYS | _EXPRESSION_SYNONYMS):
            raise ExpressionError(
                "the subscription has no member `expr`",
                seen=list(found),
                remedy='Name its expression "expr".',
            )
        else:
            item = found if "expr" in found else {"expr": found}
    unknown = sorted(item.keys() - ITEM_KEYS)
    if unknown:
        raise ExpressionError(
            "the line has unknown members",
            seen=unknown,
            limit=sorted(ITEM_KEYS),
            remedy='Correct them, or move them into "metadata".',
        )
    return item


def _text(line: bytes) -> str:
    try:
        return line.decode()
    except UnicodeDecodeError as error:
        raise ExpressionError(
            f"the line is not UTF-8: {error.reason} at byte {error.start}", seen=repr(line[:40])
        ) from None


def _json(line: bytes) -> Any:
    try:
        return msgspec.json.decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ExpressionError(
            f"the line is not JSON: {error}",
            seen=line[:80].decode(errors="replace"),
            remedy="Each line must be one JSON document or one expression in text form.",
        ) from None
