"""The exception hierarchy.

Each error carries a condition, the value seen, the limit and a remedy, as fields and in its message. Errors
cross processes as dictionaries (`to_dict`, `error_from_dict`) and can be pickled. `caller_fault`
distinguishes an invalid request from a cluster failure.
"""

import functools
import json
from typing import Any, ClassVar, Self

CAUSE_LENGTH_MAX = 1_200
SHOWN_DEPTH_MAX = 6
SHOWN_ITEMS_MAX = 64
SHOWN_TEXT_MAX = 1_024


class PubSubError(Exception):
    """Root of all errors of this package.

    Parameters
    ----------
    condition : str
        What is wrong, in one sentence without a full stop.
    seen, limit : object, optional
        The value seen and the value allowed; anything JSON can carry, else it is shown by `repr`.
    remedy : str, optional
        What the reader can do next.
    **fields : object
        Further named facts (``event_index``, ``position``, ...), kept in `fields`.

    Attributes
    ----------
    results : Matches, list or None
        If a call has refused some events or items and handled the others: what it would have returned with
        ``strict=False``. If it has failed midway: the results up to there. Otherwise None.
    """

    code: ClassVar[str] = "error"
    caller_fault: ClassVar[bool] = False
    results: Any = None

    def __init__(
        self, condition: str, *, seen: Any = None, limit: Any = None, remedy: str | None = None, **fields: Any
    ) -> None:
        self.condition = condition
        self.seen = seen
        self.limit = limit
        self.remedy = remedy
        self.fields = fields
        super().__init__(condition)

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        _by_code.cache_clear()

    def __str__(self) -> str:
        parts = [self.condition]
        if self.seen is not None:
            text = shown(self.seen)
            # What the system saw is a cause or a path, which is of no use without its end.
            is_whole = not self.caller_fault and len(text) <= CAUSE_LENGTH_MAX
            parts.append(f"seen {text if is_whole else _short(text)}")
        if self.limit is not None:
            parts.append(f"allowed {_short(allowed(self.limit))}")
        text = "; ".join(parts)
        return f"{text}. {self.remedy}" if self.remedy else text

    def __reduce__(self) -> Any:
        return (
            error_from_dict,
            (self.to_dict(),),
            None if self.results is None else {"results": self.results},
        )

    def detached(self) -> Self:
        """Drop the traceback and causes, which would keep a stored error's frames and inputs alive."""
        self.__traceback__ = self.__context__ = self.__cause__ = None
        return self

    def to_dict(self) -> dict[str, Any]:
        """Return the error as a JSON-serialisable dictionary."""
        body: dict[str, Any] = {"code": self.code, "condition": self.condition}
        if self.seen is not None:
            body["seen"] = _plain(self.seen)
        if self.limit is not None:
            body["limit"] = _plain(self.limit)
        if self.remedy is not None:
            body["remedy"] = self.remedy
        body.update((name, _plain(value)) for name, value in self.fields.items())
        return body


@functools.cache
def _by_code() -> dict[str, type[PubSubError]]:
    found: dict[str, type[PubSubError]] = {}
    queue: list[type[PubSubError]] = [PubSubError]
    while queue:
        kind = queue.pop()
        if "code" in vars(kind):  # one without a code of its own stays in its process
            found[kind.code] = kind
        queue.extend(kind.__subclasses__())
    return found


class CallerError(PubSubError):
    """The request is invalid; retrying it unchanged will fail again."""

    code = "caller_error"
    caller_fault = True


class ExpressionError(CallerError):
    """A subscription's expression is not well formed."""

    code = "bad_expression"


class TextSyntaxError(ExpressionError):
    """The text form of an expression does not parse.

    `fields` has ``position`` (0-based, characters) and ``picture``: the line, and below it a caret.
    """

    code = "bad_text"

    def __str__(self) -> str:
        lines = str(self.fields.get("picture", "")).splitlines()
        return "\n  ".join([super().__str__(), *lines])


class DomainError(CallerError):
    """A constant or an event value is outside its attribute's declared domain."""

    code = "bad_domain"


class SchemaConflictError(CallerError):
    """An extension of the schema that conflicts with what is declared already."""

    code = "schema_conflict"


class EventError(CallerError):
    """One event of a batch is refused; `fields` has ``event_index``; the rest of the batch is matched."""

    code = "bad_event"


class LimitError(CallerError):
    """A limit of `pubsub_cluster.base.limits` is reached; `fields` has ``limit_name``."""

    code = "limit"


class QuotaError(LimitError):
    """A tenant's quota is reached; `fields` has ``limit_name``, and ``retry_after_s`` if waiting can help."""

    code = "quota"


class AuthenticationError(CallerError):
    """The credentials are missing, unknown, revoked or expired."""

    code = "unauthenticated"


class ForbiddenError(CallerError):
    """The account's roles, tenant or owner do not permit the request."""

    code = "forbidden"


class ProtocolError(CallerError):
    """A message is malformed, or its buffers do not match its header."""

    code = "bad_message"


class DuplicateIdError(CallerError):
    """A subscription with this id exists."""

    code = "duplicate_id"


class UnknownIdError(CallerError):
    """No live subscription has this id."""

    code = "unknown_id"


class PreconditionError(CallerError):
    """A conditional change was refused, because the subscription or set is not as the caller expects."""

    code = "precondition_failed"


class UnknownQueueError(CallerError):
    """The tenant has no queue of this name."""

    code = "unknown_queue"


class WindowError(CallerError):
    """A validity window whose end is not after its start."""

    code = "bad_window"


class UndeliverableError(CallerError):
    """Raised by a handler of `queue_consume`: no retry can help, so its items become dead letters at once."""

    code = "undeliverable"

    def __init__(self, condition: object = "it cannot be delivered", **fields: Any) -> None:
        super().__init__(str(condition), **fields)  # a handler may pass the exception that it has caught


class ClusterError(PubSubError):
    """The cluster could not serve a valid request."""

    code = "cluster_error"


class BusyError(ClusterError):
    """Backpressure: the cluster cannot accept the batch now; `fields` has ``retry_after_s``."""

    code = "busy"


class PoisonBatchError(ClusterError):
    """The batch killed its worker twice and is refused; it is kept for diagnosis."""

    code = "poison_batch"


class StoreError(ClusterError):
    """The durable store refused a change (disk full, file damaged); nothing was acknowledged."""

    code = "store_failed"


class ReplyTimeoutError(ClusterError):
    """No answer came within the client's time limit; the request may or may not have been carried out."""

    code = "no_reply"


class StartError(ClusterError):
    """The cluster cannot start in this environment; raised before any process is started."""

    code = "cannot_start"


class SegmentError(ClusterError):
    """A shared-memory segment is missing, foreign, too small or of another version."""

    code = "bad_segment"


def error_from_dict(body: dict[str, Any]) -> PubSubError:
    """Rebuild an error from `PubSubError.to_dict`; an unknown code gives a `ClusterError`."""
    rest = {k: v for k, v in body.items() if k not in ("code", "condition", "seen", "limit", "remedy")}
    kind = _by_code().get(str(body.get("code")), ClusterError)
    return kind(
        str(body.get("condition", "unknown error")),
        seen=body.get("seen"),
        limit=body.get("limit"),
        remedy=body.get("remedy"),
        **rest,
    )


def _plain(value: Any, depth: int = 0) -> Any:
    """Return a JSON-serialisable copy for display, truncated in depth and length."""
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, str):
        text = value if len(value) <= SHOWN_TEXT_MAX else f"{value[:SHOWN_TEXT_MAX]}..."
        return text.encode(errors="backslashreplace").decode()  # a lone surrogate cannot be sent
    if isinstance(value, int):
        return value if -(2**63) <= value < 2**63 else str(value)
    if isinstance(value, float):
        return value if value - value == 0.0 else repr(value)
    if isinstance(value, list | tuple | dict) and depth >= SHOWN_DEPTH_MAX:
        return "..."
    if isinstance(value, list | tuple):
        return [_plain(item, depth + 1) for item in value[:SHOWN_ITEMS_MAX]]
    if isinstance(value, dict):
        items = list(value.items())[:SHOWN_ITEMS_MAX]
        return {str(name)[:SHOWN_TEXT_MAX]: _plain(item, depth + 1) for name, item in items}
    return repr(value)[:SHOWN_TEXT_MAX]


def shown(value: Any, depth: int = 0) -> str:
    """Format a value for a message. Strings are quoted, so that ``"60"`` and ``60`` differ."""
    if value is None or isinstance(value, bool):
        return {None: "null", True: "true", False: "false"}[value]
    if isinstance(value, str):
        text = json.dumps(value, ensure_ascii=False)
        return text.encode(errors="backslashreplace").decode()  # a lone surrogate cannot be printed
    if isinstance(value, list | tuple | dict) and depth >= SHOWN_DEPTH_MAX:
        return "..."
    if isinstance(value, list | tuple):
        return f"[{', '.join(shown(item, depth + 1) for item in value)}]"
    if isinstance(value, dict):
        members = (f"{shown(str(name))}: {shown(item, depth + 1)}" for name, item in value.items())
        return f"{{{', '.join(members)}}}"
    return repr(value)


def allowed(limit: Any) -> str:
    """Format a limit for a message. Descriptions are not quoted."""
    if isinstance(limit, list | tuple | set | frozenset):
        return ", ".join(str(item) for item in limit)
    return shown(limit) if isinstance(limit, dict) else str(limit)


def _short(text: str) -> str:
    return text if len(text) <= 120 else f"{text[:100]}... ({len(text)} characters)"
