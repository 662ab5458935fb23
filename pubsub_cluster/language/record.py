"""The fields of a subscription, and the one validator that every entrance uses.

An *item* is a subscription as a user writes it, such as ``{"id": 7, "expr": "a > 1", "owner": null}``. It
becomes a `SubscriptionRecord` in two steps:

1. `standard_item` converts each accepted spelling to the one that the wire protocol has. Here it returns
   ``{"id": "7", "expr": "a > 1"}``. Clients and file readers call it.
2. `record_of` validates the result against the limits. The registry calls it, and so does each command and
   Spark job that works without one.

Of the expression and ``clear_when``, only the size is checked here; `language.subscription` compiles them.

To add a field, declare it in `SubscriptionRecord` and validate it in `record_of`. Add it to `ChangeItem` for
the wire, to the end of `Change` for the stored formats, and to `SubscriptionItem` for OpenAPI. Then add valid
and invalid values to ``tests/support/subscription_items.py``, which are tried on every interface.
"""

import math
from collections.abc import Mapping
from numbers import Integral
from typing import Any, Literal, TypeAlias
from uuid import UUID

import msgspec
import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import CallerError, ExpressionError, WindowError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN, Limits, check_expression_size, check_limit
from pubsub_cluster.base.tenants import DEFAULT_TENANT, MARK, check_label, qualified
from pubsub_cluster.language.dialects import EXPRESSION_KEYS, wrap_expressions
from pubsub_cluster.language.names import check_name
from pubsub_cluster.language.timestamps import base_time, parse_timestamp, validity_us

DEFAULT_OWNER = "default"
QUEUES_MAX = 64  # of one subscription
IN_CLEAR_WHEN = "in `clear_when`: "  # begins its errors and warnings
Name: TypeAlias = str | int | UUID
"""An id or an owner as a caller may give it; see `name_text`."""
State: TypeAlias = Literal["active", "paused", "pending", "expired"]


class SubscriptionRecord(msgspec.Struct, gc=False):
    """The valid fields of a subscription, apart from its expression.

    Attributes
    ----------
    id : str or None
        None leaves the choice to the entrance.
    owner : str
    valid_from, valid_until : int or None
        Microseconds since the epoch.
    metadata : bytes or None
        A JSON object.
    enabled : bool
    clear_when : bytes or None
        An expression, encoded as JSON.
    queue : tuple of str
        The only queues that take its matches, sorted. If it is empty, all do that accept the owner.
    """

    id: str | None = None
    owner: str = DEFAULT_OWNER
    valid_from: int | None = None
    valid_until: int | None = None
    metadata: bytes | None = None
    enabled: bool = True
    clear_when: bytes | None = None
    queue: tuple[str, ...] = ()


OPTIONAL_KEYS: tuple[str, ...] = SubscriptionRecord.__struct_fields__
NAME_KEYS, WINDOW_KEYS = ("id", "owner"), ("valid_from", "valid_until")
WIRE_KEYS = frozenset({"expr", *OPTIONAL_KEYS})
ITEM_KEYS = WIRE_KEYS | {"dialect"}
CHANGEABLE_KEYS = WIRE_KEYS.difference(NAME_KEYS)
DEFAULTS = {name: None for name in OPTIONAL_KEYS if name in CHANGEABLE_KEYS} | {"enabled": True}
"""What a replacement gives to the fields that it omits."""

_UNCONVERTED_KEYS = frozenset({"expr", *NAME_KEYS})
_DERIVED_FROM = {"state": "enabled", "valid_from_time": "valid_from", "valid_until_time": "valid_until"}
_REPORTED_KEYS = frozenset({"ok", "handle", "revision", "set", *_DERIVED_FROM})


def standard_item(item: Mapping[str, Any], dialect: str | None = None) -> dict[str, Any]:
    """Return a new subscription as the wire protocol has it. `dialect` applies if it names none.

    Null means the default. Unknown members and values of the wrong type are left for `record_of` to refuse.

    Raises
    ------
    CallerError
        A time, a name or the dialect is invalid.
    """
    if dialect is None and _UNCONVERTED_KEYS.issuperset(item):  # most items of a bulk load
        body = dict(item)
    else:
        known = item if ITEM_KEYS.issuperset(item) else without_reported(dict(item))
        body = standard_update(known, dialect)
        if body.get("enabled", True) is None:
            del body["enabled"]  # `load --replace` keeps what an item omits
    for key in NAME_KEYS:
        name = body.get(key, "")
        if type(name) is not str or MARK in name:
            body[key] = qualified(DEFAULT_TENANT, name_text(name))  # refuses a reserved name
            if name is None and key == "owner":
                del body[key]
    return body


def standard_update(item: Mapping[str, Any], dialect: str | None = None) -> dict[str, Any]:
    """Do the part of `standard_item` that also applies to the fields of an update.

    Read-only members are dropped only from a whole description. Otherwise ``"state": "active"`` is an attempt
    to resume, and ``revision`` a misspelt ``if_revision``, so they are left to be refused.
    """
    body = without_reported(dict(item)) if _is_description(item) else dict(item)
    if type(body.get("id", "")) is not str:
        body["id"] = name_text(body["id"])
    if (dialect := body.pop("dialect", dialect)) is not None:
        if body.keys().isdisjoint(EXPRESSION_KEYS):
            raise ExpressionError("`dialect` is given without an expression", remedy='Give "expr" too.')
        wrap_expressions(body, dialect)
    for key in WINDOW_KEYS:
        if (bound := body.get(key)) is not None and type(bound) is not int:
            body[key] = _bound_us(key, bound)
    metadata = body.get("metadata")
    if metadata is not None and type(metadata) is not dict and isinstance(metadata, Mapping):
        body["metadata"] = dict(metadata)
    return body


def name_text(name: Any) -> Any:
    """Return an id or an owner as plain text if it is text, an integer or a UUID; otherwise unchanged."""
    if isinstance(name, str):
        return str.__str__(name)  # an instance of a subclass, such as NumPy's, could not be saved
    if isinstance(name, UUID):
        return str(name)
    return str(int(name)) if _is_integer(name) else name


def _is_integer(value: Any) -> bool:
    return isinstance(value, Integral) and not isinstance(value, bool)


def _bound_us(key: str, bound: Any) -> Any:
    if isinstance(bound, str):
        return parse_timestamp(key, bound)
    return int(bound) if _is_integer(bound) else validity_us(key, bound)


def _is_description(item: Mapping[str, Any]) -> bool:
    return "set" in item and "enabled" in item


def without_reported(item: dict[str, Any]) -> dict[str, Any]:
    """Return an item without the read-only members of a description, so that one can be sent back.

    Outside a description, ``"state": "paused"`` without ``enabled`` is an attempt to pause the subscription.
    Ignoring it would activate the rule, so such a member is kept, to be refused as unknown.
    """
    if _REPORTED_KEYS.isdisjoint(item):
        return item
    ignored = set(_REPORTED_KEYS)
    if not _is_description(item):
        for key, source in _DERIVED_FROM.items():
            if item.get(source) is None and item.get(key) not in (None, "active"):
                ignored.remove(key)
    return {key: value for key, value in item.items() if key not in ignored}


def members_of(item: Any, keys: frozenset[str] = WIRE_KEYS) -> dict[str, Any]:
    """Return an item's members, which must be among `keys`; raises `ExpressionError`."""
    if not isinstance(item, dict):
        raise ExpressionError(
            "a subscription must be a JSON object", seen=type(item).__name__, limit=sorted(keys)
        )
    body = without_reported(item) if _is_description(item) else item
    if not keys.issuperset(body):
        unknown = body.keys() - keys
        raise ExpressionError("unknown key in a subscription", seen=sorted(unknown), limit=sorted(keys))
    return body


def record_of(item: Any, limits: Limits) -> SubscriptionRecord:
    """Validate an item as `standard_item` returns it.

    Raises
    ------
    ExpressionError, WindowError, LimitError
    """
    body = item
    if type(item) is not dict or not WIRE_KEYS.issuperset(item):
        body = members_of(without_reported(item) if isinstance(item, dict) else item)
    if "expr" in body:
        check_expression_size(_size_of(body["expr"]), limits)
    record = SubscriptionRecord()
    if "owner" in body:
        record.owner = check_name(body["owner"], what="owner", limits=limits)
    if (name := body.get("id")) is not None:
        record.id = check_name(name, what="subscription id", limits=limits)
    if "valid_from" in body or "valid_until" in body:
        record.valid_from, record.valid_until = _window(body.get("valid_from"), body.get("valid_until"))
    if "metadata" in body:
        record.metadata = _encoded_metadata(body["metadata"], limits)
    if "enabled" in body:
        if type(enabled := body["enabled"]) is not bool:
            raise ExpressionError("`enabled` must be true or false", seen=enabled, remedy="Omit it for true.")
        record.enabled = enabled
    if "clear_when" in body and (condition := body["clear_when"]) is not None:
        record.clear_when = _encoded_condition(condition)
        check_expression_size(len(record.clear_when), limits)
    if "queue" in body:
        record.queue = queue_names(body["queue"])
    return record


def queue_names(given: Any) -> tuple[str, ...]:
    """Return the distinct names of a ``queue``, sorted; raises `ExpressionError`."""
    if given is None:
        return ()
    names = given if isinstance(given, list | tuple) else [given]
    if len(names) > QUEUES_MAX:
        raise ExpressionError("`queue` names too many queues", seen=len(names), limit=QUEUES_MAX)
    try:
        return tuple(sorted({check_label(name, "queue") for name in names}))
    except CallerError as error:
        raise ExpressionError(
            "`queue` must be a queue's name, or a list of names", seen=error.seen, limit=error.limit
        ) from None


def _size_of(expression: Any) -> int:
    if isinstance(expression, (str, msgspec.Raw)):
        return len(expression)
    try:
        return len(msgspec.json.encode(expression))
    except TypeError, ValueError, RecursionError:  # compiling it gives the reason
        return 0


def _encoded_condition(value: Any) -> bytes:
    try:
        data = (
            orjson.dumps(value)
            if type(value) is orjson.Fragment
            else msgspec.json.encode(value, enc_hook=base_time)
        )
    except (TypeError, ValueError, RecursionError) as error:
        raise about_clear_when(ExpressionError("it cannot be encoded as JSON", seen=str(error))) from None
    if not data.lstrip().startswith((b'"', b"{")):  # in a table's cell, `false` would pass for the text form
        seen, remedy = data.decode(errors="replace"), "Give null for none."
        raise about_clear_when(ExpressionError("expected text or a JSON object", seen=seen, remedy=remedy))
    return trimmed(data)


def about_clear_when(error: CallerError) -> CallerError:
    """Return the error of an expression, changed to say that the expression is a ``clear_when``."""
    error.condition = IN_CLEAR_WHEN + error.condition
    error.args = (error.condition,)
    error.fields["member"] = "clear_when"
    return error


def _window(valid_from: Any, valid_until: Any) -> tuple[int | None, int | None]:
    """Validate and return a validity window, or raise `WindowError`."""
    if valid_from is None and valid_until is None:
        return None, None
    for name, value in (("valid_from", valid_from), ("valid_until", valid_until)):
        if value is None:
            continue
        if not isinstance(value, int) or isinstance(value, bool) or not INT64_MIN <= value <= INT64_MAX:
            raise WindowError(f"{name} must be a 64-bit integer of microseconds since the epoch", seen=value)
    if valid_from is not None and valid_until is not None and valid_until <= valid_from:
        raise WindowError(
            "the end of a validity window must be after its start",
            seen=[valid_from, valid_until],
            remedy="Swap them.",
        )
    return valid_from, valid_until


def _encoded_metadata(value: Any, limits: Limits) -> bytes | None:
    """Return a subscription's metadata as bytes of JSON; None for null.

    Raises
    ------
    ExpressionError
        Not an object, a number in it is not finite, or an answer could not carry it: an integer beyond 64
        bits, or nested too deeply.
    LimitError
        Larger than `limits.metadata_size_bytes_max`.
    """
    if value is None:
        return None
    if not isinstance(value, dict):
        raise ExpressionError("metadata must be a JSON object", seen=type(value).__name__)
    try:
        data = orjson.dumps(value, default=base_time)
    except TypeError as error:
        raise ExpressionError(
            "metadata cannot be encoded as JSON",
            seen=str(error),
            limit="64-bit integers and about 250 levels of nesting",
            remedy="Write large numbers as strings.",
        ) from None
    if b"null" in data:
        check_finite(value)
    check_limit(
        "metadata_size_bytes_max",
        len(data),
        limits.metadata_size_bytes_max,
        "UTF-8 bytes in a subscription's metadata",
        "Store large values elsewhere, keyed by the subscription's id.",
    )
    return trimmed(data)


def check_finite(metadata: Any) -> None:
    """Raise `ExpressionError` for NaN or infinity in metadata, which JSON would encode as null."""
    pending = [metadata]
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            pending.extend(value.values())
        elif isinstance(value, list | tuple):
            pending.extend(value)
        elif isinstance(value, float) and not math.isfinite(value):
            raise ExpressionError(
                "metadata contains NaN or an infinity",
                seen=repr(value),
                limit="finite numbers",
                remedy="Remove it, or write it as a string.",
            )


def state_of(enabled: bool, valid_from: int | None, valid_until: int | None, now_us: int) -> State:
    """Return whether a subscription can match at a time and, if not, why."""
    if valid_until is not None and valid_until <= now_us:
        return "expired"
    if not enabled:
        return "paused"
    return "pending" if valid_from is not None and now_us < valid_from else "active"
