"""The settings of a queue and the limits of its requests.

One struct, `QueueSettings`, validates requests, describes the HTTP body and is stored in the outbox. To add a
setting, follow ``cooldown_s``:

1. Add a field whose default keeps the old behaviour, because stored queues will get that default. Checks of
   several settings, and a different default for new queues, go into `read_settings`.
2. Implement it in `coordinator.queues`. It can change while the queue has a backlog. A setting for alerts
   needs a field of `Policy` in `alerts.transitions`, an entry in `pipeline.keyed.settings`, and an argument
   of Spark's matching functions.
3. Add it to `queue_put` in `client.operations.queues`, to `cli.data.queues` and `cli.output.queue_text`, to
   `QueueSummary` in `gateway.api.queue_models`, and to the console's ``queue-editor.js`` and
   ``queue-details.js``.
4. Describe it in the manual, run ``make docs typescript-types``, and test it across a restart.
   ``tests/support/outbox_driver.py`` runs queues without a cluster.
"""

import base64
import math
import re
import secrets
import zoneinfo
from datetime import timedelta
from itertools import product
from typing import Annotated, Any, Literal, TypeAlias
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from pubsub_cluster.base.errors import CallerError

RECEIVE_DEFAULT, RECEIVE_MAX = 100, 10_000
LEASE_S_DEFAULT = 30.0
WAIT_S_MAX = 60.0
DELAY_S_MAX = 31 * 86_400.0
RECEIPTS_MAX = 100_000
OWNERS_MAX = 100_000
OWNERS_PER_BUFFER = 100
BACKLOG_DEFAULT = 10_000_000
ATTEMPTS_DEFAULT, WEBHOOK_ATTEMPTS_DEFAULT, ATTEMPTS_MAX = 10, 13, 10_000
ERROR_LENGTH_MAX = 200
KEY_TTL_S_DEFAULT, KEY_TTL_S_MAX = 30 * 86_400.0, 3_660 * 86_400.0
WEEKDAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
DIGEST_TIME = rf"^(({'|'.join(WEEKDAYS)}|[1-9]|1[0-9]|2[0-8]) )?([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9])?$"
CATCHING_UP = "the cluster was started on a backup, or with --suspend-queues"  # a value of `suspended`
KEY_PARTS_MAX = 32
SILENCE_S_MIN = 0.1
SearchAction: TypeAlias = Literal["waiting", "skip", "discard"]
SEARCHES: tuple[SearchAction, ...] = ("waiting", "skip", "discard")
ACTIONS = (
    "put", "check", "get", "list", "delete", "dead", "replay", "purge", "rotate", "resume", "suspend",
    "watch", "active", "resume_all", "clock", "count", *SEARCHES,
)  # fmt: skip
READING_ACTIONS = ("get", "list", "check", "dead", "waiting", "watch", "active", "count")
Key: TypeAlias = str | tuple[str, ...]
_KeyPart = Annotated[str, Meta(min_length=1, max_length=1_024)]
_EXPECTED = re.compile(r"Expected `([^`]+)`(?:( of length)? ([<>]=?) (\S+)|, got `\w+`) - at `(.+)`")
_WORDS = {
    "str": "text", "int": "a whole number", "float": "a number", "bool": "true or false", "array": "a list",
    "object": "an object", ">=": "of at least", "<=": "of at most", ">": "above", "<": "below",
}  # fmt: skip


class Webhook(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Where and how a queue's notifications are posted.

    Attributes
    ----------
    body : {"notification", "event"}
    batch_max : int
        Above 1, each request has a JSON array of up to this many.
    concurrency : int
        Requests in flight.
    dead_letter_statuses : list of int
        A notification that is answered with one of these becomes a dead letter without a retry.
    digest_max : int
        A digest with more notifications than this is posted in several requests.
    """

    url: Annotated[str, Meta(max_length=8_192)]
    body: Literal["notification", "event"] = "notification"
    batch_max: Annotated[int, Meta(ge=1, le=1_000)] = 1
    headers: Annotated[dict[str, str], Meta(max_length=64)] = {}
    timeout_s: Annotated[float, Meta(gt=0, le=120)] = 15.0
    concurrency: Annotated[int, Meta(ge=1, le=64)] = 8
    dead_letter_statuses: Annotated[
        tuple[Annotated[int, Meta(ge=400, le=599)], ...], Meta(max_length=200)
    ] = ()
    digest_max: Annotated[int, Meta(ge=1, le=RECEIVE_MAX)] = RECEIVE_MAX

    @property
    def origin(self) -> str:
        """The URL's scheme, host and port. Only these are shown: many services put a secret into the rest."""
        parts = urlsplit(self.url)
        return f"{parts.scheme}://{parts.netloc}"


class QueueSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a queue takes and how it hands that out; see `Client.queue_put`. The outbox stores it."""

    owners: Annotated[tuple[str, ...], Meta(min_length=1, max_length=OWNERS_MAX)] | None = None
    owner_prefix: str | None = None
    include: tuple[Literal["metadata", "expr"], ...] = ()
    attempts_max: Annotated[int, Meta(ge=1, le=ATTEMPTS_MAX)] = ATTEMPTS_DEFAULT
    on_full: Literal["refuse", "drop_oldest"] = "refuse"
    backlog_max: Annotated[int, Meta(ge=1, le=1 << 40)] = BACKLOG_DEFAULT
    digest_s: Annotated[float, Meta(ge=0, le=DELAY_S_MAX)] = 0.0
    webhook: Webhook | None = None
    key: _KeyPart | Annotated[tuple[_KeyPart, ...], Meta(min_length=1, max_length=KEY_PARTS_MAX)] | None = (
        None
    )
    key_ttl_s: Annotated[float, Meta(ge=1, le=KEY_TTL_S_MAX)] | None = None
    cooldown_s: Annotated[float, Meta(ge=0, le=KEY_TTL_S_MAX)] = 0.0
    digest_at: Annotated[str, Meta(pattern=DIGEST_TIME, max_length=12)] | None = None
    time_zone: Annotated[str, Meta(max_length=100)] = "UTC"
    notify_cleared: bool = False
    repeat: bool = False
    hold_s: Annotated[float, Meta(ge=0, le=KEY_TTL_S_MAX)] | None = None
    order_by: _KeyPart | None = None
    notify_once: bool = False
    order_ttl_s: Annotated[float, Meta(ge=1, le=KEY_TTL_S_MAX)] | None = None
    event_time: bool = False
    silence_s: Annotated[float, Meta(ge=SILENCE_S_MIN, le=KEY_TTL_S_MAX)] | None = None
    outage_s: Annotated[float, Meta(gt=0, le=KEY_TTL_S_MAX)] | None = None
    notify_new: bool = False
    watch: _KeyPart | Annotated[tuple[_KeyPart, ...], Meta(min_length=1, max_length=KEY_PARTS_MAX)] | None = (
        None
    )

    @property
    def watched(self) -> tuple[str, ...]:
        """The attributes in `watch`."""
        return (self.watch,) if isinstance(self.watch, str) else self.watch or ()

    @property
    def remembers_while_room(self) -> bool:
        """Whether only a lack of space makes it forget a key."""
        return self.notify_once and not self.notify_new and self.key_ttl_s is None

    @property
    def holds(self) -> bool:
        """Whether its alarms can be pending. After a clearing, a cooldown must not swallow the next alarm."""
        outlasts_cooldown = self.notify_cleared and self.cooldown_s > 0 and not self.event_time
        return self.hold_s is not None or self.silence_s is not None or outlasts_cooldown

    @property
    def ttl_s(self) -> int:
        """How long a key without events is remembered. Only an explicit `key_ttl_s` ends an open alarm."""
        return math.ceil(
            self.key_ttl_s or (KEY_TTL_S_MAX if self.remembers_while_room else KEY_TTL_S_DEFAULT)
        )

    @property
    def subject(self) -> tuple[object, ...]:
        """What its alerts are about. They mean nothing once that has changed."""
        return self.key, self.silence_s is not None

    @property
    def is_digest(self) -> bool:
        """Whether an owner's notifications are held, and handed out together."""
        return self.digest_s > 0 or self.digest_at is not None

    @property
    def order(self) -> tuple[object, ...]:
        """Equal for the queues of a tenant that share their keys' newest values."""
        return self.key, self.order_by, self.order_ttl_s

    @property
    def newest_ttl_s(self) -> int:
        """How long a key's newest value of `order_by` is kept."""
        return math.ceil(self.order_ttl_s or self.ttl_s)

    @property
    def alarms_keep_newest(self) -> bool:
        """Whether a key's newest value outlasts `newest_ttl_s` while the key has an alarm."""
        return self.notify_cleared and self.key_ttl_s is None and self.order_ttl_s is None

    @property
    def filters(self) -> bool:
        """Whether it deduplicates its matches."""
        return self.key is not None or self.cooldown_s > 0


class QueueAction(msgspec.Struct, frozen=True):
    """What a ``queue`` request does to which queue. Each action checks the fields that it uses."""

    action: str
    name: object = None
    settings: object = {}
    error: object = None
    version: object = msgspec.UNSET
    if_tag: object = msgspec.UNSET
    skip_s: object = 0


class Receive(msgspec.Struct, frozen=True):
    """The options of a ``receive`` request."""

    max: Annotated[int, Meta(ge=1, le=RECEIVE_MAX)] = RECEIVE_DEFAULT
    wait_s: Annotated[float, Meta(ge=0, le=WAIT_S_MAX)] = 0.0
    lease_s: Annotated[float, Meta(gt=0, le=DELAY_S_MAX)] = LEASE_S_DEFAULT
    ack: Annotated[list[str], Meta(max_length=RECEIPTS_MAX)] | None = []


class Settle(msgspec.Struct, frozen=True):
    """The fields of a ``settle`` request. With `is_final`, ``nack`` makes dead letters at once."""

    action: Literal["ack", "nack", "release", "extend"]
    receipts: Annotated[list[str], Meta(max_length=RECEIPTS_MAX)]
    delay_s: Annotated[float, Meta(ge=0, le=DELAY_S_MAX)] = 0.0
    lease_s: Annotated[float, Meta(gt=0, le=DELAY_S_MAX)] = LEASE_S_DEFAULT
    error: str | None = None
    is_final: bool = False


class Skip(msgspec.Struct, frozen=True):
    """The option of the action ``clock``: by how much it shortens the retry delays."""

    skip_s: Annotated[float, Meta(ge=0)] = 0.0


class DeadLetters(msgspec.Struct, frozen=True):
    """The options of the requests that list, replay or purge dead letters."""

    after: Annotated[int, Meta(ge=0)] = 0
    max: Annotated[int, Meta(ge=1, le=RECEIVE_MAX)] = RECEIVE_DEFAULT
    sequences: Annotated[list[int], Meta(max_length=RECEIPTS_MAX)] | None = None


def new_webhook_secret() -> str:
    """Return a random secret in the format of Standard Webhooks."""
    return "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()


class Waiting(DeadLetters, frozen=True):
    """The options of the requests that list, skip or discard waiting notifications, or list open alarms.

    Attributes
    ----------
    through : int or None
        The last sequence to look at; by default the newest.
    cursor : str or None
        The ``next`` of the previous page of open alarms.
    """

    owner: Annotated[str, Meta(min_length=1)] | None = None
    all_owners: bool = False
    through: Annotated[int, Meta(ge=0)] | None = None
    cursor: Annotated[str, Meta(pattern="^[0-9a-f]{24}$", max_length=24)] | None = None


def read_fields[Fields: msgspec.Struct](
    given: Any, kind: type[Fields], what: str, refusal: type[CallerError] = CallerError
) -> Fields:
    """Convert JSON values to `kind`; raise `refusal`, which names the field but never quotes a value."""
    try:
        return msgspec.convert(given, kind)
    except msgspec.ValidationError as error:
        reason = str(error).replace("`$.", "`")
        # A mistyped line may hold a webhook's URL.
        reason = re.sub(r"(unknown field `[\w-]*)[^\w`-][^`]*", r"\1…", reason)
        if found := _EXPECTED.fullmatch(reason):
            raise refusal(f"invalid {what}: {_in_words(*found.groups())}") from None
        remedy = "" if "enum value" in reason else f"The fields are: {', '.join(kind.__struct_fields__)}."
        raise refusal(f"invalid {what}", seen=reason, remedy=remedy) from None


def _in_words(types: str, of_length: str | None, relation: str | None, bound: str | None, field: str) -> str:
    """Reword the decoder's complaint about a field, with a time in its unit."""
    needed = " or ".join(_WORDS.get(one, one) for one in types.split(" | ") if one != "null")
    if relation is not None and bound is not None:
        value, unit = float(bound), ""
        if field.endswith("_s") and value:
            value, unit = (value / 86_400, " days") if value > 86_400 else (value, " s")
        needed += f" {_WORDS[relation]} {value:,.15g}{unit}"
        if of_length:
            needed += " in length"
    return f"`{field}` needs {needed}"


def with_seconds(settings: dict[str, Any]) -> dict[str, Any]:
    """Return settings in which each `timedelta`, also that of a webhook, is a number of seconds."""
    converted = dict(settings)
    for name, value in settings.items():
        if isinstance(value, timedelta):
            converted[name] = value.total_seconds()
        elif name == "webhook" and isinstance(value, dict):
            converted[name] = with_seconds(value)
    return converted


def check_digest_spelling(given: dict[str, Any]) -> None:
    """Raise a `CallerError` that shows how to write `digest_at`, which that of `read_fields` would not."""
    at = given.get("digest_at")
    if not re.fullmatch(DIGEST_TIME, "00:00" if at is None else str(at)):
        raise CallerError(
            "`digest_at` is not a time of day, or a day and a time",
            seen=at,
            limit=f"HH:MM, optionally after one of {', '.join(WEEKDAYS)} or 1 to 28",
            remedy='Write "08:00" (daily), "Mon 08:00" (weekly) or "1 08:00" (monthly). In YAML, use quotes.',
        )


def whole_settings(given: dict[str, Any]) -> dict[str, Any]:
    """Return settings with null for each omitted one, so that a ``put`` keeps nothing of the stored ones."""
    whole = dict.fromkeys(QueueSettings.__struct_fields__) | given
    if isinstance(whole["webhook"], dict):
        whole["webhook"] = dict.fromkeys(Webhook.__struct_fields__) | whole["webhook"]
    return whole


def _without_nulls(given: dict[str, Any], kind: type[msgspec.Struct]) -> dict[str, Any]:
    """A misspelt name stays, so that it is refused instead of resetting nothing."""
    known = kind.__struct_fields__
    return {name: value for name, value in given.items() if value is not None or name not in known}


def read_settings(given: Any) -> QueueSettings:
    """Return a queue's whole settings; null stands for the default. Raises `CallerError`."""
    if isinstance(given, dict):
        given = _without_nulls(with_seconds(given), QueueSettings)
        if isinstance(given.get("webhook"), dict):
            given["webhook"] = _without_nulls(given["webhook"], Webhook)
            if "url" not in given["webhook"]:
                raise CallerError("the webhook has no `url`", remedy="Give one; the option is --webhook.")
            given.setdefault("attempts_max", WEBHOOK_ATTEMPTS_DEFAULT)
        check_digest_spelling(given)
    settings = read_fields(given, QueueSettings, "queue settings")
    _check_digest_time(settings)
    if settings.owners is not None and settings.owner_prefix is not None:
        raise CallerError("a queue cannot have both `owners` and `owner_prefix`", remedy="Give one of them.")
    _check_silence(settings)
    _check_alerts(settings)
    if isinstance(settings.key, tuple) and len(settings.key) == 1:  # the same key, so nothing is forgotten
        return msgspec.structs.replace(settings, key=settings.key[0])
    return settings


def _check_silence(settings: QueueSettings) -> None:
    if settings.outage_s is not None and settings.outage_s >= (settings.silence_s or 0):
        raise CallerError(
            "`outage_s` needs a longer `silence_s`",
            seen=settings.outage_s,
            limit=settings.silence_s and f"below {settings.silence_s:g}",
            remedy="Set `silence_s`, and let `outage_s` be a little above the feed's longest normal pause.",
        )
    for name, is_given, remedy in (
        ("hold_s", settings.hold_s is not None, "Add that time to `silence_s`, or use two queues."),
        ("event_time", settings.event_time, "Remove it: a silent key has no event to tell the time."),
        ("repeat", settings.repeat, "Remove it: a reminder takes a match, which ends the silence."),
        ("notify_once", settings.notify_once, "Remove it: each silence is reported once."),
        ("notify_new", settings.notify_new, "Remove it: each silence is reported once."),
        ("watch", settings.watch is not None, "Remove it: a silent key has no values."),
    ):
        if is_given and settings.silence_s is not None:
            raise CallerError(f"a queue cannot have both `silence_s` and `{name}`", remedy=remedy)


def _check_alerts(settings: QueueSettings) -> None:
    for once, name in product(("notify_once", "notify_new"), ("repeat", "notify_cleared")):
        if getattr(settings, once) and getattr(settings, name):
            raise CallerError(
                f"you cannot set both `{once}` and `{name}`",
                remedy=f"`{name}` sends further messages about a key. Give each its own queue or stream.",
            )
    if settings.repeat and not settings.cooldown_s:
        raise CallerError(
            "`repeat` needs a cooldown", remedy="Set `cooldown_s` to the time between reminders."
        )
    given = {
        "notify_cleared": settings.notify_cleared,
        "hold_s": settings.hold_s is not None,
        "order_by": settings.order_by is not None,
        "notify_once": settings.notify_once,
        "notify_new": settings.notify_new,
        "watch": settings.watch is not None,
        "silence_s": settings.silence_s is not None,
    }
    for name, is_given in given.items():
        if is_given and settings.key is None:
            raise CallerError(
                f"`{name}` needs a `key`", remedy="Give the attribute that says what an event is about."
            )
    for name in ("order_ttl_s", "event_time"):
        if getattr(settings, name) and settings.order_by is None:
            raise CallerError(
                f"`{name}` needs `order_by`", remedy="Give the attribute with the event's time."
            )
    if settings.event_time and not (settings.hold_s or settings.cooldown_s):
        raise CallerError(
            "`event_time` has no time to measure", remedy="Set `hold_s` or `cooldown_s`, or remove it."
        )
    if settings.notify_cleared and settings.webhook is not None and settings.webhook.body == "event":
        raise CallerError(
            "a webhook that posts only the event cannot show the `state` of `notify_cleared`",
            remedy='Set its `body` to "notification".',
        )


def _check_digest_time(settings: QueueSettings) -> None:
    if settings.digest_at is not None and settings.digest_s:
        raise CallerError("a queue cannot have both `digest_s` and `digest_at`", remedy="Give one of them.")
    if settings.time_zone == "UTC":
        return
    if settings.digest_at is None:
        raise CallerError(
            "`time_zone` has no effect without `digest_at`", remedy="Add it, or remove the zone."
        )
    try:
        zoneinfo.ZoneInfo(settings.time_zone)
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        raise CallerError(
            "unknown time zone", seen=settings.time_zone, remedy="Give an IANA name, such as Europe/Berlin."
        ) from None
