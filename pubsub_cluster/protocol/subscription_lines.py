"""Parses subscription files, one subscription per line, for the CLI and the pipeline.

`read_item` lists the accepted forms. Expressions are validated later, when they are subscribed.
"""

import hashlib
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import msgspec
import orjson

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.dialects import EXPRESSION_KEYS, SQL_DIALECTS, dialect_of
from pubsub_cluster.language.dialects.exports import Collection, collection_of, exported_item, is_export
from pubsub_cluster.language.record import ITEM_KEYS, standard_item, without_reported
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.credential_text import has_webhook
from pubsub_cluster.protocol.disabled_rules import unless_disabled_and_invalid

COMMENT_STARTS = (b"#", b"--", b"//")
DIGEST_BYTES = 12
_NATIVE_STARTS = (b'{"and"', b'{"or"', b'{"not"', b'{"attr"', b'{"op"')
_EXPRESSION_SYNONYMS = frozenset({"expression", "query", "filter", "condition", "rule", "Expr"})
_JSON_STRING = re.compile(rb'"(?:[^"\\]|\\.)*+"')

_raw = msgspec.json.Decoder(msgspec.Raw).decode
_item = msgspec.json.Decoder(ChangeItem).decode
_sorted_json = msgspec.json.Encoder(order="sorted", enc_hook=str).encode
_LISTS = ("Rules", "EventSourceMappings")
_has_escaped_letter = re.compile(rb"\\u00[4-7]").search


def read_item(
    line: bytes,
    owner: str | None,
    as_it_is: bool = False,
    dialect: str | None = None,
    on_skip: Callable[[str], None] | None = None,
    on_queue: Callable[[str, dict[str, Any]], None] | None = None,
    on_collection: Callable[[dict[str, Any]], None] | None = None,
    keeps_set: bool = False,
) -> dict[str, Any] | None:
    """Return the subscription of one line, as `Client.subscribe_many` takes it; None if it has none.

    A line is ``{"expr": ..., "id": ..., "owner": ..., "valid_from": ..., "valid_until": ...}``, an expression
    in JSON form, a JSON string that holds the text form, or the text form itself. `as_it_is` leaves an
    expression in JSON form undecoded where that can be, for a client to send. Blank lines and comments are
    skipped, and an integer id or owner becomes text.

    `dialect` applies to a line that names none; the result has it inside ``expr``. A rule or subscription
    exported from AWS is recognised, and `on_skip` is told of one that is left out. `on_queue` takes the name
    and the settings of a line that declares a queue, ``{"queue": NAME, ...}``; without it, that is left out.
    `on_collection` takes a template or a list of rules, for `readers.rules.collections`; without it, that is
    an error. With `keeps_set`, the result has the member ``set`` of a line that `list` printed.

    Raises
    ------
    ExpressionError, WindowError
        The line or one of its timestamps is malformed.
    """
    line = line.strip()
    if not line or line.startswith(COMMENT_STARTS):
        return None
    item = _plain_item(line) if as_it_is and dialect is None else None
    if item is None:
        if (item := _any_item(line, dialect, on_skip, on_collection, keeps_set)) is None:
            return None
        if "expr" not in item:
            name = item.pop("queue")
            if on_queue is not None:
                on_queue(name, item)
            elif on_skip is not None:
                on_skip(f"skipped the queue {name}: only `apply` creates queues.")
            return None
    if "set" in item:
        item = standard_item(item, dialect) | {"set": item["set"]}
    elif len(item) > 1 or dialect is not None:  # a bare expression has nothing to convert
        item = standard_item(item, dialect)
    if owner is not None:
        item.setdefault("owner", owner)
    return item


def content_id(item: Mapping[str, Any]) -> str:
    """Return a digest of an item, to serve as its id.

    It does not depend on the layout of the JSON or on ``enabled``, so reformatting or pausing keeps the id.
    """
    content = {
        key: value for key, value in item.items() if value is not None and key not in ("id", "enabled")
    }
    for key in EXPRESSION_KEYS:
        if key in content:
            content[key] = _without_layout(content[key])
    return hashlib.blake2b(_sorted_json(content), digest_size=DIGEST_BYTES).hexdigest()


def _without_layout(expression: Any) -> Any:
    if isinstance(expression, orjson.Fragment):
        expression = _decoded(orjson.dumps(expression))
    if dialect_of(expression) in ("eventbridge", "sns") and isinstance(expression.get("filter"), str):
        return {**expression, "filter": _decoded(expression["filter"].encode(errors="replace"))}
    return expression


def _decoded(text: bytes) -> Any:
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return text  # it is refused when it is subscribed


def _plain_item(line: bytes) -> dict[str, Any] | None:
    """Read a line of ASCII that is an expression in JSON form, or an object with one; None for all others.

    The expression stays as it is: the cluster reads it.
    """
    if not line.isascii() or line[:1] != b"{":
        return None
    try:
        if b'"expr"' not in line:
            is_native = b'"op"' in line and line.startswith(_NATIVE_STARTS)
            return {"expr": orjson.Fragment(bytes(_raw(line)))} if is_native else None
        item = _item(line)
    except msgspec.MsgspecError, RecursionError:
        return None
    body = item.body()
    body["expr"] = orjson.Fragment(expression := bytes(item.expr))
    if line.count(b":") - expression.count(b":") > len(body):  # each member has one
        refuse_repeated_member(line, body)
    if body.get("clear_when") is not None:
        body["clear_when"] = orjson.Fragment(bytes(body["clear_when"]))
    return body


def _any_item(
    line: bytes,
    dialect: str | None = None,
    on_skip: Callable[[str], None] | None = None,
    on_collection: Callable[[dict[str, Any]], None] | None = None,
    keeps_set: bool = False,
) -> dict[str, Any] | None:
    starts_with_name = dialect in SQL_DIALECTS and line[:1] != b"{" and not _JSON_STRING.fullmatch(line)
    if starts_with_name or (dialect == "search" and line[:1] != b"{") or line[:1] not in (b"{", b'"', b"["):
        return {"expr": _text(line)}
    item = _json(line)
    if isinstance(item, str):
        return {"expr": item}
    if not isinstance(item, dict):
        raise ExpressionError("the line is a list", remedy="Write one expression per line.")
    if isinstance(item.get("queue"), str) and not item.keys() & {"expr", *_EXPRESSION_SYNONYMS}:
        refuse_repeated_key(line)
        return item
    if "expr" not in item and (kind := collection_of(item)):
        if on_collection is None:
            raise ExpressionError(
                f"this is {kind}, not one rule", remedy="Save it as a JSON file of its own."
            )
        if kind is not Collection.TERRAFORM:
            refuse_repeated_key(line)
        on_collection(item)
        return None
    if "expr" not in item and is_export(item):
        refuse_repeated_member(line, item)
        return unless_disabled_and_invalid(exported_item(item, on_skip), on_skip)
    if "expr" not in item and "filter" in item and (dialect_of(item) or (dialect and not _is_pattern(item))):
        refuse_repeated_member(line, ["filter"])
        item["expr"] = item.pop("filter")
    elif "expr" not in item and has_webhook(line):  # the errors of an expression would quote it
        raise ExpressionError(
            "the record has a webhook, but is not a queue",
            remedy='Give each queue a record of its own, with its name as text in the member "queue".',
        )
    elif dialect in ("eventbridge", "sns") and isinstance(item.get("expr", []), list):
        return {"expr": _text(line)}  # a bare pattern, whose fields may have any name
    if "expr" not in item:
        if item.keys() & (ITEM_KEYS | _EXPRESSION_SYNONYMS):
            raise ExpressionError(
                "the subscription has no member `expr`", seen=list(item), remedy='Name its expression "expr".'
            )
        return {"expr": item}
    if line.count(b":") > len(item):  # each member has one
        refuse_repeated_member(line, item)
    set_name, item = item.get("set"), without_reported(item)
    unknown = sorted(item.keys() - ITEM_KEYS)
    if unknown:
        raise ExpressionError(
            "the line has unknown members",
            seen=unknown,
            limit=sorted(ITEM_KEYS),
            remedy='Correct them, or move them into "metadata".',
        )
    return item | {"set": set_name} if keeps_set and isinstance(set_name, str) else item


def _is_pattern(found: dict[str, Any]) -> bool:
    return all(isinstance(value, list | dict) for value in found.values())


def _text(line: bytes) -> str:
    try:
        return line.decode()
    except UnicodeDecodeError as error:
        raise ExpressionError(
            f"the line is not UTF-8: {error.reason} at byte {error.start}",
            remedy="Use UTF-8. Commands read other files with an option such as --encoding cp1252.",
        ) from None


def _json(line: bytes) -> Any:
    try:
        return msgspec.json.decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        # The line is not quoted, because it may be part of a webhook.
        raise ExpressionError(
            f"the line is not JSON: {error}",
            remedy="Each line must be one JSON document or one expression in text form.",
        ) from None


class _Object(dict[str, Any]):
    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.pairs = pairs


def refuse_repeated_member(line: bytes, names: Iterable[str]) -> None:
    """Like `refuse_repeated_key`, for one rule with these members. Few valid lines are parsed again."""
    for name in names:
        if line.count(b'"%b"' % name.encode()) > 1:
            return refuse_repeated_key(line)
    return refuse_repeated_key(line) if _has_escaped_letter(line) else None


def refuse_repeated_key(document: bytes) -> None:
    """Raise `ExpressionError` if a rule, a list of rules or a template repeats a key.

    A decoder keeps the last value, which may lose or resume a rule. Repeats within an expression are left
    alone: in an EventBridge pattern, the last value counts by definition.
    """
    try:
        root = json.loads(document, object_pairs_hook=_Object)
    except ValueError, RecursionError:
        return  # reported when the rules are read
    for key in _repeated_keys(root):
        raise ExpressionError(
            f"the key {key[:80]!r} occurs twice in one object", remedy="Merge the two, or separate them."
        )


def _repeated_keys(root: Any) -> Iterator[str]:
    yield from _repeats(root)
    for name in _LISTS:
        if isinstance(rules := _member(root, name), list):
            for rule in rules:
                yield from _repeats(rule)
    if isinstance(resources := _member(root, "Resources"), dict):
        yield from _repeats(resources)
        for resource in resources.values():
            properties = _member(resource, "Properties")
            yield from _repeats(resource)
            yield from _repeats(properties)
            yield from _repeats(_member(properties, "Events"))


def _member(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, dict) else None


def _repeats(value: Any) -> list[str]:
    if not isinstance(value, _Object) or len(value) == len(value.pairs):
        return []
    counts = Counter(key for key, _ in value.pairs)
    return [key for key, count in counts.items() if count > 1]
