"""Converts the arguments of `Engine` and `SharedIndex` to what the registry and the matchers read."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, TypeAlias

import msgspec
import numpy as np

from pubsub_cluster.base.errors import CallerError, EventError, PubSubError
from pubsub_cluster.base.limits import INT64_MAX, Limits
from pubsub_cluster.calls.changes import (
    ITEMS_PER_REQUEST,
    condition_json,
    encode_item,
    encode_items,
    expression_json,
)
from pubsub_cluster.calls.encoding import bounded_payload
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.calls.reporting import report_refused
from pubsub_cluster.calls.splitting import is_splittable, joined_matches, split_batch
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.timestamps import at_us
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.protocol.batch.payload import document_from_dict
from pubsub_cluster.protocol.batch.python_values import fields_of
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Fields
from pubsub_cluster.registry.clock import check_timestamp

Event: TypeAlias = Mapping[str, Any] | bytes | bytearray | memoryview | str | Any  # or what `fields_of` reads

_IN_PLACE_BYTES_MIN = 1 << 15  # below this, the array operations cost more than they save
_IN_PLACE_LINE_BYTES_MAX = 512  # the saving is per line, and the cost per byte
_BYTE_ORDER_MARK = b"\xef\xbb\xbf"
_decode_item = msgspec.json.Decoder(ChangeItem).decode
_decode_items = msgspec.json.Decoder(list[ChangeItem]).decode


def document_of(event: Event) -> tuple[str, bytes]:
    """Return the format and the bytes of one event; raises `EventError`."""
    if type(event) is bytes:
        return "json", event.removeprefix(_BYTE_ORDER_MARK)
    if type(event) is dict:
        try:
            return "msgpack", document_from_dict(event)
        except EventError as error:
            raise error.detached() from None  # its frames refer to it, and that cycle would keep the engine
    if isinstance(event, str):
        return document_of(event.encode(errors="backslashreplace"))  # a lone surrogate becomes a JSON escape
    if isinstance(event, bytes | bytearray | memoryview):
        return document_of(bytes(event))
    if (fields := fields_of(event)) is not None:
        return document_of(fields)
    raise EventError(
        "this is not one event",
        seen=type(event).__name__,
        limit="a dict, or one JSON object as bytes or text",
        remedy="For a batch, use Engine.publish or SharedIndex.match_many.",
    )


def match_in_batches(
    batch: Any, limits: Limits, match: Callable[[Payload], Matches], strict: bool
) -> Matches:
    """Match a batch, or a frame or iterator piece by piece, and report the refused events."""
    try:
        if not is_splittable(batch):
            return report_refused(match(batch_payload(batch, limits)), strict)
        payloads = split_batch(batch, limits.batch_size_bytes_max, limits.events_per_batch_max)
        return report_refused(joined_matches([match(one) for one in payloads]), strict)
    except EventError as error:
        raise error.detached() from None  # its frames refer to it, and that cycle would keep the engine


def batch_payload(batch: Any, limits: Limits) -> Payload:
    """Return the payload of a batch; regular NDJSON is split without copying its lines.

    Those events keep their line ends. A client cannot do this, because a cluster passes events on.
    """
    if (
        type(batch) is bytes
        and _IN_PLACE_BYTES_MIN <= len(batch) <= limits.batch_size_bytes_max
        and batch.startswith(b"{")
        and b"\n" in batch[:_IN_PLACE_LINE_BYTES_MAX]
    ):
        data = np.frombuffer(batch, np.uint8)
        breaks = np.flatnonzero(data[:-1] == ord("\n"))
        is_regular = (data[breaks - 1] == ord("}")).all() and (data[breaks + 1] == ord("{")).all()
        if is_regular and batch.endswith((b"}", b"}\n")):
            offsets = np.concatenate(([0], breaks + 1, [len(batch)]), dtype="<i8")
            payload = Payload(
                {"format": "json", "event_count": len(breaks) + 1}, [offsets.tobytes(), batch], {}
            )
            if payload.size_bytes <= limits.batch_size_bytes_max:  # it may fit without the line ends
                return payload
    return bounded_payload(batch, limits.batch_size_bytes_max, limits.events_per_batch_max)


def written_form(expression: Any, dialect: str | None = None) -> str | msgspec.Raw:
    """Return an expression as plain text, or encoded as a client would send it."""
    if dialect is None and type(expression) is str:
        return expression
    expression = in_dialect(expression, dialect)
    return msgspec.Raw(expression_json(dict(expression) if isinstance(expression, Mapping) else expression))


def written_condition(condition: Any, dialect: str | None) -> msgspec.Raw | None:
    """Return a ``clear_when`` as a client would send it."""
    return None if condition is None else msgspec.Raw(condition_json(in_dialect(condition, dialect)))


def timestamp_of(at: Any) -> int:
    """Return the `at` argument as a Python integer; raises `ProtocolError`."""
    timestamp: int = int(at) if isinstance(at, np.integer) else at_us(at)
    check_timestamp("at", timestamp)
    return timestamp


def chunks_of[T](items: Iterable[T], convert: Callable[[T], T] | None = None) -> Iterator[list[T]]:
    """Split the items of a bulk call into the parts that are applied at once, converting each."""
    if isinstance(items, str | bytes | Mapping):
        raise CallerError("expected many items, not one", seen=items, remedy="Put it in a list.")
    rest = iter(items) if convert is None else map(convert, items)
    while chunk := list(islice(rest, ITEMS_PER_REQUEST)):
        yield chunk


def change_items(
    items: list[Mapping[str, Any]], fields: Fields
) -> list[ChangeItem | dict[str, Any] | PubSubError]:
    """Return items as a coordinator would receive them from a client, so both accept the same ones."""
    if (encoded := encode_items(items, fields, INT64_MAX)) is not None:
        try:
            return list(_decode_items(encoded))
        except msgspec.DecodeError:
            pass  # a malformed `orjson.Fragment`: find out which
    return [_change_item(item, fields) for item in items]


def _change_item(item: Mapping[str, Any], fields: Fields) -> ChangeItem | dict[str, Any] | PubSubError:
    try:
        encoded = encode_item(item, fields, INT64_MAX)
        return _decode_item(encoded) if "expr" in item else msgspec.json.decode(encoded, type=dict[str, Any])
    except PubSubError as error:
        return error.detached()
    except msgspec.DecodeError as error:
        return CallerError("the item is not valid JSON", seen=str(error))
