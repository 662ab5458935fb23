"""Encodes the items of subscription changes and decodes their results.

Text and JSON expressions are sent unchanged; trees and Python conditions are converted. JSON encoders turn
NaN and infinities into ``null``, which is valid only outside expressions, so an item whose encoding contains
``null`` takes a slower path that checks it.
"""

import enum
import json
import re
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias, cast

import msgspec
import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    ExpressionError,
    LimitError,
    ProtocolError,
    PubSubError,
    WindowError,
    error_from_dict,
)
from pubsub_cluster.base.tenants import MARK
from pubsub_cluster.language.dialects import dialect_of, filters_in, wrap_expressions
from pubsub_cluster.language.lint.findings import Finding, findings_from_json
from pubsub_cluster.language.record import (
    DEFAULTS,
    NAME_KEYS,
    WINDOW_KEYS,
    about_clear_when,
    check_finite,
    standard_item,
    standard_update,
)
from pubsub_cluster.language.timestamps import base_time
from pubsub_cluster.protocol.messages import SUBSCRIBE_ITEM_FIELDS, Fields, Message, check_field_names


class Keep(enum.Enum):
    """Sentinel for `Client.update`: leave a field unchanged."""

    KEEP = "keep"


KEEP = Keep.KEEP
Validity: TypeAlias = int | date | str
"""Microseconds since the epoch, an aware `datetime`, a date (midnight UTC) or RFC 3339 text."""
# One request of this many items keeps a cluster busy for a fraction of a second and a progress bar moving.
ITEMS_PER_REQUEST = 2_000


_WRITTEN = str, dict
_CARRIED = frozenset({str, dict, orjson.Fragment})
"""Expression types that need no conversion."""
_EXPRESSION_KEYS = frozenset({"op", "and", "or", "not", "filter"})  # each JSON form has one, and no item
_ENCODED_MARK = orjson.dumps(MARK)[:-1]  # how a reserved name starts


@dataclass(frozen=True, slots=True)
class Retained:
    """Retained events that a new subscription matches.

    Attributes
    ----------
    count : int or None
        Number of matching events; None if the search failed.
    events : sequence of dict
        The newest of them in acceptance order, with the keys ``publisher batch_id event_index accepted_at
        valid_until event``.
    error : PubSubError or None
        Why the search failed.
    """

    count: int | None = 0
    events: Sequence[dict[str, Any]] = ()
    error: PubSubError | None = None


NOTHING_RETAINED = Retained()
_NULL_VALUE = re.compile(rb"[:,\[]\s*null")  # which orjson also writes for NaN; not the operator "is null"


@dataclass(frozen=True, slots=True)
class Subscription:
    """The result of creating or updating a subscription.

    Attributes
    ----------
    id : str
    handle : int
        Its number in match lists; never reused, kept by `Client.update`.
    clauses : int
        Clauses that it is stored as; 0 for a Boolean program.
    never : bool
        True when it can never match, by its own constants or by the schema.
    retained : Retained
        Matching events that were published before the subscription was made and are still valid. An update
        returns none.
    warnings : tuple of Finding
        Likely mistakes. They are also issued as `SubscriptionWarning`, once per kind and call.
    revision : int
        For the ``if_revision`` of a later change; 0 from an `Engine`.
    """

    id: str
    handle: int
    clauses: int
    never: bool
    retained: Retained = field(default=NOTHING_RETAINED, compare=False, repr=False)
    warnings: tuple[Finding, ...] = field(default=(), compare=False, repr=False)
    revision: int = field(default=0, compare=False, repr=False)


def expression_json(expression: Any) -> bytes:
    """Return an expression in any form (text, JSON form, tree, Python form) as bytes of JSON.

    An `orjson.Fragment` passes through unchanged.

    Raises
    ------
    ExpressionError
        It cannot be encoded. Full validation is left to the cluster.
    """
    if isinstance(expression, orjson.Fragment):
        return trimmed(orjson.dumps(expression))
    # A `Condition` with a search has its JSON form.
    written = expression if isinstance(expression, _WRITTEN) else getattr(expression, "written", None)
    if written is None and type(built := getattr(expression, "_json", None)) is dict:
        return msgspec.json.encode(built)  # as below: digests depend on how the encoder spells numbers
    if isinstance(written, _WRITTEN):
        try:
            data = orjson.dumps(written, default=base_time)
        except orjson.JSONEncodeError:
            pass
        else:
            if isinstance(expression, str) or data.find(b"null") < 0 or not _NULL_VALUE.search(data):
                return trimmed(data)
    if any(filters_in(expression)):  # null is a value in a pattern, but NaN must not become one
        try:
            return _encode_filters(expression)
        except (TypeError, ValueError, RecursionError) as error:
            if dialect_of(expression):  # otherwise another operand may have an infinity, which is valid
                raise ExpressionError("the filter cannot be encoded as JSON", seen=str(error)) from None
    # Imported here: most clients send text and JSON, and the import costs more than the rest of this module.
    from pubsub_cluster.language.syntax.python_form import to_json
    from pubsub_cluster.language.values import base_value

    # Not orjson: it stops at 254 levels, and a connective takes two.
    return msgspec.json.encode(to_json(expression), enc_hook=base_value)


def condition_json(condition: Any) -> bytes:
    """Do what `expression_json` does for a ``clear_when``."""
    try:
        return expression_json(dict(condition) if isinstance(condition, Mapping) else condition)
    except CallerError as error:
        raise about_clear_when(error) from None


def _encode_filters(expression: Any) -> bytes:
    """Raises `ValueError` for a lone surrogate, which would make a whole request unreadable."""
    text = json.dumps(expression, allow_nan=False, default=_decoded_fragment)
    if "\\ud" not in text:
        return text.encode()
    from pubsub_cluster.language.dialects.search_tokens import encodable

    copy = json.loads(text)
    for one in filters_in(copy):  # in a search, any text is valid
        holder, name = (one["filter"], "text") if isinstance(one.get("filter"), dict) else (one, "filter")
        if one["dialect"] == "search" and isinstance(holder.get(name), str):
            holder[name] = encodable(holder[name])
    return json.dumps(copy, ensure_ascii=False).encode()


def _decoded_fragment(value: Any) -> Any:
    if not isinstance(value, orjson.Fragment):
        raise TypeError(f"it contains a value of type {type(value).__name__}")
    return json.loads(orjson.dumps(value))


def whole_items(items: Iterable[Any]) -> Iterable[Any]:
    """Return the items of ``subscribe_many`` lazily, with each bare expression as ``{"expr": ...}``."""
    if isinstance(items, str | bytes | Mapping):  # a mistake: its letters or keys must not become rules
        return items
    return (one if type(one) is dict and "expr" in one else _whole_item(one) for one in items)


def _whole_item(item: Any) -> Any:
    if isinstance(item, Mapping):
        is_item = "expr" in item or "id" in item or _EXPRESSION_KEYS.isdisjoint(item)
        return item if is_item else {"expr": dict(item)}
    is_neither = item is None or isinstance(item, int | float | list | tuple)  # `encode_item` refuses it
    return item if is_neither else {"expr": item}


def encode_item(item: Mapping[str, Any], fields: Fields, size_bytes_max: int) -> bytes:
    """Return one item of ``subscribe`` or ``update`` as bytes of JSON.

    Members that are absent stay absent; ``valid_from`` and ``valid_until`` may be None (unbounded).

    Raises
    ------
    PubSubError
        Unknown or missing fields, an expression or a number that cannot be carried, an item above
        `size_bytes_max`.
    """
    if not isinstance(item, Mapping):
        raise ProtocolError("an item is not a mapping", seen=item, remedy='Give {"expr": ..., "id": ...}.')
    body = standard_update(item) if "id" in fields.required else standard_item(item)
    check_field_names("an item", body.keys(), fields)
    if "join" in body and "set" in item and "id" not in fields.required:  # see `plans.joining`
        body["set"] = item["set"]
    for name in WINDOW_KEYS:
        if isinstance(body.get(name), float):  # JSON says null for a NaN, and that is unbounded
            raise WindowError(f"{name} is not an integer of microseconds since the epoch", seen=body[name])
    if "expr" in body:
        body["expr"] = orjson.Fragment(expression_json(body["expr"]))
    if body.get("clear_when") is not None:
        body["clear_when"] = orjson.Fragment(condition_json(body["clear_when"]))
    try:
        data = orjson.dumps(body, default=base_time)
    except orjson.JSONEncodeError as error:
        raise ProtocolError("an item has a field that cannot be encoded as JSON", seen=str(error)) from None
    if b"null" in data and body.get("metadata") is not None:
        check_finite(body["metadata"])
    if len(data) > size_bytes_max:
        raise LimitError(
            "a subscription exceeds the request size limit",
            seen=len(data),
            limit=size_bytes_max,
            remedy="Split it into several subscriptions.",
            limit_name="batch_size_bytes_max",
        )
    return trimmed(data)


def with_wire_values(item: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return an item with its condition encoded and its integer names as text, so `encode_items` takes it.

    The condition is then freed at once. The garbage collector would scan those in flight again and again.
    """
    if type(item) is not dict:
        return item
    expression, name, owner = item.get("expr", ""), item.get("id"), item.get("owner")
    if (
        type(expression) in _CARRIED and type(name) is not int and type(owner) is not int
    ) or "dialect" in item:
        return item
    body = item.copy()
    if type(name) is int:
        body["id"] = str(name)
    if type(owner) is int:
        body["owner"] = str(owner)
    if type(expression) not in _CARRIED:
        try:
            body["expr"] = orjson.Fragment(expression_json(expression))
        except PubSubError:  # `encode_item` knows which error comes first
            return item
    return body


def encode_items(items: Sequence[Mapping[str, Any]], fields: Fields, size_bytes_max: int) -> bytes | None:
    """Encode simple items as one JSON list; return None if they need `encode_item` one by one."""
    if not {dict}.issuperset(map(type, items)):
        return None
    names = set().union(*items)
    if not names <= fields.required | fields.optional | {"dialect"}:
        return None
    try:
        for name in fields.required | {"expr"}:
            if not _CARRIED.issuperset(map(type, map(itemgetter(name), items))):
                return None
        if "clear_when" in names and any(type(one.get("clear_when", "")) not in _CARRIED for one in items):
            return None
        for name in names.intersection(NAME_KEYS):
            if not {str}.issuperset([type(item.get(name, "")) for item in items]):
                return None
        for name in names.intersection(WINDOW_KEYS):
            if any(type(item.get(name, 0)) is not int for item in items):
                return None
        data = orjson.dumps(list(map(_with_wrapped_filter, items)) if "dialect" in names else items)
    except KeyError, ExpressionError, orjson.JSONEncodeError:
        return None
    return None if b"null" in data or _ENCODED_MARK in data or len(data) > size_bytes_max else data


def _with_wrapped_filter(item: Mapping[str, Any]) -> dict[str, Any]:
    body = dict(item)
    wrap_expressions(body, body.pop("dialect", None))
    return body


def replacing_without_id() -> CallerError:
    """Return the error of an item that would be added beside the one that it is meant to replace."""
    return ExpressionError(
        "`replace` needs an `id`", remedy="Give the id of the subscription to replace, or omit `replace`."
    )


def replacement(item: Mapping[str, Any], owner: str) -> dict[str, Any]:
    """Return the update that makes a subscription of `owner` equal to a new item.

    Raises
    ------
    CallerError
        A `DuplicateIdError` if the item names another owner.
    """
    body = standard_item(item)
    check_field_names("an item", body.keys() - {"join"}, SUBSCRIBE_ITEM_FIELDS)
    if body.pop("owner", owner) != owner:
        remedy = "An owner cannot be changed: delete the subscription first."
        raise DuplicateIdError("this id has another owner", seen=owner, remedy=remedy)
    return DEFAULTS | body


def parts_of(encoded: Sequence[bytes], count_max: int, size_bytes_max: int) -> Iterator[tuple[int, int]]:
    """Yield index ranges (first, stop) of items that fit into one request by count and by bytes."""
    first = 0
    size_bytes = 0
    for item_idx, data in enumerate(encoded):
        full = item_idx - first >= count_max or size_bytes + len(data) > size_bytes_max
        if full and item_idx > first:
            yield first, item_idx
            first, size_bytes = item_idx, 0
        size_bytes += len(data) + 1
    if first < len(encoded):
        yield first, len(encoded)


def results_of(message: Message, count: int) -> list[dict[str, Any] | PubSubError]:
    """Return the result of each item of a request: its fields, or its error.

    Raises
    ------
    ProtocolError
        The number of results is not the number of items.
    """
    results = message.header.get("results")
    if not isinstance(results, list) or len(results) != count:
        raise ProtocolError(
            "the reply does not have one result per item",
            seen=len(results) if isinstance(results, list) else results,
            limit=count,
        )
    return [_result(result) for result in results]


def subscription_from(result: Mapping[str, Any]) -> Subscription:
    """Return the subscription that a good result describes."""
    try:
        made = (result["id"], result["handle"], result["clauses"], result["never"])
        retained = _retained(result["retained"]) if "retained" in result else NOTHING_RETAINED
        warnings = findings_from_json(result["warnings"]) if "warnings" in result else ()
        return Subscription(*made, retained, warnings, result.get("revision", 0))
    except KeyError as error:
        raise ProtocolError("a result lacks a field", seen=sorted(result), limit=str(error)) from None


def subscriptions_from(
    results: Sequence[Mapping[str, Any] | PubSubError],
) -> list[Subscription | PubSubError]:
    """Return what `subscription_from` does for each good result; errors keep their places."""
    count = len(results)
    try:
        good = cast(Sequence[dict[str, Any]], results)
        columns = {name: list(map(itemgetter(name), good)) for name in ("id", "handle", "clauses", "never")}
    except KeyError, TypeError:  # an error, or a broken result
        return [one if isinstance(one, PubSubError) else subscription_from(one) for one in results]
    names = set().union(*good)
    columns["revision"] = [one.get("revision", 0) for one in good] if "revision" in names else [0] * count
    columns |= {"retained": [NOTHING_RETAINED] * count, "warnings": [()] * count}
    # Slot by slot, because the constructor of a frozen class takes a tenth of the time of a bulk load.
    made: list[Subscription | PubSubError] = list(map(object.__new__, [Subscription] * count))
    for name, values in columns.items():
        deque(map(getattr(Subscription, name).__set__, made, values), maxlen=0)
    if "retained" in names or "warnings" in names:
        for number, one in enumerate(good):
            if "retained" in one or "warnings" in one:
                made[number] = subscription_from(one)
    return made


def _retained(result: dict[str, Any]) -> Retained:
    if "error" in result:
        return Retained(None, [], error_from_dict(result["error"]))
    return Retained(result["count"], result["events"])


def with_restart_remedy(error: CallerError) -> CallerError:
    """Add a remedy saying that the change was resent after a restart and may have been applied."""
    error.remedy = (
        "The cluster was restarted while this change was in flight, and the client resent it. It may have "
        "been applied before the restart."
    )
    return error


def _result(result: Any) -> dict[str, Any] | PubSubError:
    if not isinstance(result, dict):
        raise ProtocolError("a result is not an object", seen=result)
    if result.get("ok") is True:
        return result
    body = result.get("error")
    return (
        error_from_dict(body)
        if isinstance(body, dict)
        else ProtocolError("a failed result has no `error` field", seen=result)
    )


class Listed(NamedTuple):
    """A subscription of the catalogue.

    Attributes
    ----------
    id : str
    handle : int
    expression : str or dict
        As its owner wrote it: text form or JSON form.
    """

    id: str
    handle: int
    expression: Any
