"""The calls that manage named queues and consume from them.

A consumer receives notifications under a *lease*, and acknowledges them once it has handled them. If the
lease ends first, the cluster hands the notifications out again, so a consumer's crash loses nothing.
`consuming` has the loop that receives and acknowledges on behalf of a handler.
"""

from __future__ import annotations

import builtins
import contextlib
import math
import time
from collections import OrderedDict
from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence
from datetime import time as TimeOfDay
from datetime import timedelta, tzinfo
from functools import cached_property, partial
from itertools import batched
from typing import TYPE_CHECKING, Any, Literal
from zoneinfo import ZoneInfo

import msgspec

from pubsub_cluster.base.errors import BusyError, CallerError, LimitError, ProtocolError, UnknownQueueError
from pubsub_cluster.base.limits import check_limit
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.calls.changes import KEEP, Keep
from pubsub_cluster.client.queue_items import Alarm, QueueItem, QueueItems, items_of
from pubsub_cluster.client.session import Session
from pubsub_cluster.client.transport.connection import SILENCE_S, Request
from pubsub_cluster.language.record import Name, name_text
from pubsub_cluster.protocol.messages import Op, as_json
from pubsub_cluster.protocol.queues import (
    CATCHING_UP,
    LEASE_S_DEFAULT,
    OWNERS_MAX,
    OWNERS_PER_BUFFER,
    RECEIPTS_MAX,
    RECEIVE_DEFAULT,
    with_seconds,
)

if TYPE_CHECKING:
    from pubsub_cluster.language.syntax.python_form import NamedAttribute

POLL_S_MAX = 0.75 * SILENCE_S  # a longer wait would look like a lost request
ALARMS_PER_PAGE = 2_000
HANDED_BACK_MAX = 100_000  # receipts; several times what one receive returns
type Included = Literal["metadata", "expr"]
type AttributeName = str | NamedAttribute
type Receipts = QueueItem | str | Iterable[QueueItem | str]


class QueueCalls:
    """Calls about queues; part of `Calls`. An unknown name raises `UnknownQueueError`."""

    _session: Session
    _handed_back_max = HANDED_BACK_MAX

    async def queue_put(
        self,
        name: str,
        *,
        owners: Name | Iterable[Name] | Keep | None = KEEP,
        owner_prefix: str | Keep | None = KEEP,
        include: Included | Iterable[Included] | Keep | None = KEEP,
        attempts_max: int | Keep | None = KEEP,
        on_full: Literal["refuse", "drop_oldest"] | Keep | None = KEEP,
        backlog_max: int | Keep | None = KEEP,
        digest_s: float | timedelta | Keep | None = KEEP,
        webhook: Mapping[str, Any] | Keep | None = KEEP,
        key: AttributeName | Sequence[AttributeName] | Keep | None = KEEP,
        key_ttl_s: float | timedelta | Keep | None = KEEP,
        cooldown_s: float | timedelta | Keep | None = KEEP,
        digest_at: str | TimeOfDay | Keep | None = KEEP,
        time_zone: str | ZoneInfo | Keep | None = KEEP,
        notify_cleared: bool | Keep | None = KEEP,
        repeat: bool | Keep | None = KEEP,
        hold_s: float | timedelta | Keep | None = KEEP,
        order_by: AttributeName | Keep | None = KEEP,
        notify_once: bool | Keep | None = KEEP,
        order_ttl_s: float | timedelta | Keep | None = KEEP,
        event_time: bool | Keep | None = KEEP,
        silence_s: float | timedelta | Keep | None = KEEP,
        outage_s: float | timedelta | Keep | None = KEEP,
        notify_new: bool | Keep | None = KEEP,
        watch: AttributeName | Sequence[AttributeName] | Keep | None = KEEP,
    ) -> dict[str, Any]:
        """Create a queue, or change the settings that are given.

        An omitted setting keeps its value, and None resets it to its default. Returns the queue's
        description with ``created``, and with the ``secret`` of a new webhook, which cannot be shown again.
        Each time is in seconds, or a `timedelta`. `owners` and `include` may be a single name. An attribute
        may be given as ``attr(name)``, `digest_at` as a `time`, and `time_zone` as a `ZoneInfo`.

        Parameters
        ----------
        name : str
        owners, owner_prefix : optional
            The owners whose notifications the queue takes from now on. The default is all owners in the
            tenant.
        include : iterable of {"metadata", "expr"}, optional
            What each notification carries of its subscriptions.
        attempts_max : int, optional
            Deliveries before a notification becomes a dead letter. The default is 10, or 13 with a webhook.
        on_full : {"refuse", "drop_oldest"}, optional
            Whether a full queue refuses publications, as by default, or drops its oldest notifications.
        backlog_max : int, optional
            The number of notifications, including dead letters, at which the queue is full. The default is
            10,000,000.
        digest_s : float, optional
            Hold an owner's notifications this long from the first, then hand them out together.
        webhook : mapping, optional
            ``url``, and optionally ``body``, ``batch_max``, ``headers``, ``timeout_s``, ``concurrency``,
            ``dead_letter_statuses`` and ``digest_max``. Omitted fields keep their values too.
        key : str or sequence of str, optional
            The attributes that identify what an event is about. The queue then notifies only when a
            key starts to match, and its digests have each key once, with its latest event.
        key_ttl_s : float, optional
            Forget a key that has not been seen for this long. By default that is 30 days, but an open alarm
            of a queue with `notify_cleared` is kept until it is cleared, and `notify_once` has no limit.
        cooldown_s : float, optional
            At most one notification per subscription in this time, and per key if there is one.
        digest_at, time_zone : str, optional
            Hand out digests daily at a time such as ``"08:00"``, weekly with ``"Mon 08:00"``, or monthly with
            ``"1 08:00"``, on a day from 1 to 28. The zone is UTC, or one such as ``"Europe/Berlin"``.
        notify_cleared : bool, optional
            With `key`, also notify when a reported key stops matching. Items then have a ``state``.
        repeat : bool, optional
            With a cooldown, report a key again at its first match after each cooldown.
        hold_s : float, optional
            With `key`, report a key once it has matched for this long and any cooldown has ended, without
            a further event. With 0, only the cooldown holds it back; `notify_cleared` implies that.
        order_by : str, optional
            With a key, a time or version attribute. A key's events in one batch count in this order, and one
            that is older than an earlier batch's changes nothing.
        notify_once : bool, optional
            With `key`, report a key once for each subscription, even if the subscription is edited or the key
            stops matching and matches again. Without `key_ttl_s`, only a lack of space makes it forget a key.
        order_ttl_s : float, optional
            Keep a key's newest value of `order_by` this long, by default `key_ttl_s`. After that, a restarted
            clock or counter is followed.
        event_time : bool, optional
            Measure `hold_s` and `cooldown_s` between the times in `order_by`. A matching event then reports
            an alarm, and no timer does.
        silence_s : float, optional
            With `key`, take matches as signs of life, and report a key that has not matched for this long.
        outage_s : float, optional
            With a longer `silence_s`: once no key at all has matched for this long, the feed counts as down,
            and the time since its last match is no silence.
        notify_new : bool, optional
            With `key`, tell each owner once, and only of keys whose first event came after the subscription
            was created, edited, resumed or renewed. A key stays new for `key_ttl_s`, by default 30 days.
        watch : str or sequence of str, optional
            With `key`, a change of one of these attributes makes the key's next match count as its first.
        """
        settings = {
            "owners": _listed(owners),
            "owner_prefix": owner_prefix,
            "include": _listed(include),
            "attempts_max": attempts_max,
            "on_full": on_full,
            "backlog_max": backlog_max,
            "digest_s": digest_s,
            "webhook": dict(webhook) if isinstance(webhook, Mapping) else webhook,
            "key": key,
            "key_ttl_s": key_ttl_s,
            "cooldown_s": cooldown_s,
            "digest_at": digest_at,
            "time_zone": time_zone,
            "notify_cleared": notify_cleared,
            "repeat": repeat,
            "hold_s": hold_s,
            "order_by": order_by,
            "notify_once": notify_once,
            "order_ttl_s": order_ttl_s,
            "event_time": event_time,
            "silence_s": silence_s,
            "outage_s": outage_s,
            "notify_new": notify_new,
            "watch": watch,
        }
        given = {field: value for field, value in settings.items() if value is not KEEP}
        return await self._queue_request("put", name, settings=given)

    async def queue_get(self, name: str) -> dict[str, Any]:
        """Return a queue's settings and figures."""
        return await self._queue_request("get", name)

    async def queue_list(self) -> list[dict[str, Any]]:
        """Return the queues as `queue_get` does, but with ``owner_count`` for ``owners``; oldest first."""
        found: list[dict[str, Any]] = []
        after = 0
        while after is not None:
            page = await self._queue_request("list", None, after=after)
            found += page["queues"]
            after = page["next"]
        return found

    async def queue_delete(self, name: str) -> bool:
        """Delete a queue and its notifications; return whether it existed."""
        return bool((await self._queue_request("delete", name))["deleted"])

    async def queue_receive(
        self,
        name: str,
        *,
        max: int = RECEIVE_DEFAULT,
        wait_s: float | timedelta = 0.0,
        lease_s: float | timedelta = LEASE_S_DEFAULT,
        raw: bool = False,
        ack: Receipts | None = None,
    ) -> QueueItems:
        """Return waiting notifications, and reserve them for this consumer for `lease_s`.

        No consumer gets further notifications of the same owners until these are acknowledged or handed back,
        or their leases end. Here and below, each time is in seconds, or a `timedelta`.

        Parameters
        ----------
        name : str
        max : int
            Up to 10,000. A larger digest is returned whole.
        wait_s : float
            How long to wait for the first notification; may be infinite.
        lease_s : float
            After this long without `queue_ack`, a notification is delivered again.
        raw : bool
            Leave events, metadata and expressions as JSON, in `msgspec.Raw`, to pass them on.
        ack : items or receipts, optional
            Acknowledge these first, which saves the request of `queue_ack`. The result has the counts in
            `QueueItems.acknowledged`. If the call raises, they may or may not be acknowledged.
            Those that this client has passed to `queue_nack` or `queue_release` are left out.
        """
        wait_s, lease_s = checked_wait_s(wait_s), seconds_of(lease_s)
        session, end_s = self._session, time.monotonic() + wait_s
        indexed, advanced_s = None, end_s
        receipts, counts = [] if ack is None else self._not_handed_back(ack), None
        if len(receipts) > RECEIPTS_MAX:
            receipts, counts = [], await self._settle("ack", name, receipts)
        while True:
            poll_s = min(wait_s, POLL_S_MAX, session.timeout_s / 2)
            fields = {"name": name, "max": max, "wait_s": poll_s, "lease_s": lease_s}
            if receipts:
                fields["ack"] = receipts
            request = await session.send(Op.RECEIVE, fields)
            try:
                await session.finish(request)
            except BaseException:  # cancelled: hand back whatever still arrives
                request.on_finish = partial(self._hand_back, name, request)
                self._hand_back(name, request)
                raise
            reply = request.reply or await session.wait(request)  # which raises its error
            items, wait_s = items_of(reply, raw), builtins.max(0.0, end_s - time.monotonic())
            if receipts:
                receipts, counts = [], reply.header["acknowledged"]
            if counts is not None:
                items.acknowledged = counts
            if items or not (wait_s or reply.header["more"]):
                return items
            if indexed != (indexed := reply.header.get("indexed")):  # a long backlog may take any time
                advanced_s = builtins.max(end_s, time.monotonic())
            if time.monotonic() > advanced_s + session.timeout_s:
                raise BusyError(
                    "the cluster is still reading the queue's backlog",
                    seen=name,
                    limit=f"{session.timeout_s:g} s",
                    remedy="Call again, or give the client a longer timeout_s.",
                    retry_after_s=1.0,
                )

    async def queue_ack(self, name: str, receipts: Receipts) -> dict[str, int]:
        """Remove notifications that have been handled, given as items or receipts.

        Returns how many were ``settled`` within their lease, and how many were ``late``. Late notifications
        are removed too, but may have been delivered again. `queue_nack` and `queue_release` use up a receipt,
        which then removes nothing.
        """
        return await self._settle("ack", name, receipts)

    async def queue_nack(
        self, name: str, receipts: Receipts, *, delay_s: float | timedelta = 0.0, error: str | None = None
    ) -> dict[str, int]:
        """Report failed deliveries. Each is repeated after `delay_s`, or becomes a dead letter with `error`.

        Returns counts as `queue_ack` does; late receipts change nothing.
        """
        return await self._settle("nack", name, receipts, delay_s=delay_s, error=error)

    async def queue_release(
        self, name: str, receipts: Receipts, *, delay_s: float | timedelta = 0.0
    ) -> dict[str, int]:
        """Hand back notifications that were not tried: like `queue_nack`, without using up an attempt."""
        return await self._settle("release", name, receipts, delay_s=delay_s)

    async def queue_extend(
        self, name: str, receipts: Receipts, *, lease_s: float | timedelta = LEASE_S_DEFAULT
    ) -> dict[str, int]:
        """Let leases end `lease_s` from now. Returns counts as `queue_nack` does."""
        return await self._settle("extend", name, receipts, lease_s=lease_s)

    async def queue_waiting(
        self,
        name: str,
        *,
        owner: Name | None = None,
        after: int = 0,
        max: int = RECEIVE_DEFAULT,
        raw: bool = False,
    ) -> QueueItems:
        """Return the oldest waiting notifications with a sequence above `after`; empty at the end.

        A notification waits until it is acknowledged or becomes a dead letter, even while it is leased, or
        held for a retry or a digest. Listing them leases nothing and uses no attempt.
        """
        while True:
            fields = {
                "action": "waiting",
                "name": name,
                "owner": name_text(owner),
                "after": after,
                "max": max,
            }
            reply = await self._session.ask(Op.QUEUE, fields)
            if (items := items_of(reply, raw)) or reply.header["next"] is None:
                return items
            after = reply.header["next"]

    async def queue_active(self, name: str, owner: Name | None = None) -> AsyncGenerator[Alarm]:
        """Yield the open alarms of a queue with `notify_cleared`, or one owner's, fetching a page at a time.

        They come in no particular order. An alarm that is open throughout the iteration is yielded exactly
        once.
        """
        after = None
        while True:
            alarms, after = await self.queue_active_page(name, owner, after=after, max=ALARMS_PER_PAGE)
            for alarm in alarms:
                yield alarm
            if after is None:
                return

    async def queue_active_page(
        self, name: str, owner: Name | None = None, *, after: str | None = None, max: int = RECEIVE_DEFAULT
    ) -> tuple[list[Alarm], str | None]:
        """Return one page of `queue_active`, and the `after` of the next page; None after the last.

        A page may be short or empty without being the last.
        """
        page = await self._queue_request("active", name, owner=name_text(owner), cursor=after, max=max)
        return msgspec.convert(page["alarms"], list[Alarm]), page["next"]

    async def queue_skip(self, name: str, sequences: Iterable[int | QueueItem]) -> int:
        """Make dead letters of waiting notifications, so that later ones continue; return how many."""
        listed = _listed(sequences)
        if isinstance(listed, list):
            listed = [one.sequence if isinstance(one, QueueItem) else one for one in listed]
        return await self._change_waiting("skip", name, sequences=listed)

    async def queue_discard(self, name: str, *, owner: Name | None = None, all_owners: bool = False) -> int:
        """Delete the waiting notifications of one `owner`, or of `all_owners`; return how many.

        Dead letters stay, and so do the queue's settings and secret.
        """
        # Fix the end first, or a request that is resent after a restart would also take newer notifications.
        through = (await self._queue_request("skip", name, sequences=[]))["through"]
        return await self._change_waiting(
            "discard", name, owner=name_text(owner), all_owners=all_owners, through=through
        )

    async def queue_dead_letters(
        self, name: str, *, after: int = 0, max: int = RECEIVE_DEFAULT, raw: bool = False
    ) -> QueueItems:
        """Return the oldest dead letters with a sequence above `after`; empty at the end."""
        fields = {"action": "dead", "name": name, "after": after, "max": max}
        return items_of(await self._session.ask(Op.QUEUE, fields), raw)

    async def queue_replay(self, name: str, sequences: Iterable[int] | None = None) -> int:
        """Queue dead letters again, by default all, with new attempts; return how many."""
        return int((await self._queue_request("replay", name, sequences=_listed(sequences)))["count"])

    async def queue_purge(self, name: str, sequences: Iterable[int] | None = None) -> int:
        """Delete these dead letters, or all of them; return how many."""
        return int((await self._queue_request("purge", name, sequences=_listed(sequences)))["count"])

    async def queue_rotate_secret(self, name: str) -> str:
        """Return a new secret for a webhook. For a day, requests are also signed with the previous one."""
        return str((await self._queue_request("rotate", name))["secret"])

    async def queue_resume(self, name: str) -> dict[str, Any]:
        """End a queue's suspension and all retry delays; return the queue's description.

        An account that is bound to an owner cannot end the suspension by a start, and gets a
        `PubSubWarning`.
        """
        found = await self._queue_request("resume", name)
        if found["suspended"] == CATCHING_UP:
            message = (
                f"the queue {name!r} is still suspended: an account that is bound to an owner cannot end "
                "the suspension by a start. Ask an operator to resume it."
            )
            warn(message, PubSubWarning, may_raise=False)
        return found

    async def queue_resume_all(self) -> dict[str, Any]:
        """Resume all queues that a start has suspended, and return their ``count``.

        For the cluster's own user, that covers all tenants, unless the client has another `tenant` than
        ``default``. Webhooks that are suspended for another reason stay so,
        and are counted in ``still_suspended``.
        """
        return await self._queue_request("resume_all", None)

    async def _queue_request(self, action: str, name: str | None, **fields: Any) -> dict[str, Any]:
        fields, owners = {"action": action, "name": name, **fields}, None
        if isinstance(given := fields.get("settings"), dict):
            fields["settings"] = wire_settings(given)
            owners = fields["settings"].get("owners")
        try:
            request = await self._session.send(Op.QUEUE, fields)
        except LimitError:  # a long list of owners does not fit into the header
            if not (owners and isinstance(owners, list)):
                raise
            check_limit("owners_max", len(owners), OWNERS_MAX, "owners", "Use `owner_prefix`.")
            fields["settings"]["owners"] = []
            buffers = list(map(as_json, batched(owners, OWNERS_PER_BUFFER, strict=False)))
            request = await self._session.send(Op.QUEUE, fields, buffers)
        return dict((await self._session.wait(request)).header["result"])

    async def _queues_after_accepted(self) -> list[dict[str, Any]]:
        """Return `queue_list` once the batches that the cluster has accepted are in the queues."""
        for queue in (await self._queue_request("list", None))["queues"]:
            with contextlib.suppress(UnknownQueueError):  # deleted meanwhile
                await self._queue_request("skip", queue["name"], sequences=[])  # waits for them
                break
        return await self.queue_list()

    async def _change_waiting(self, action: str, name: str, **fields: Any) -> int:
        """Work through the backlog in steps, leaving out what is queued after the first."""
        count = 0
        while True:
            result = await self._queue_request(action, name, **fields)
            count += int(result["count"])
            if result["next"] is None:
                return count
            fields |= {"after": result["next"], "through": result["through"]}

    async def _settle(self, action: str, name: str, given: Receipts, **fields: Any) -> dict[str, int]:
        receipts = _receipts_of(given)
        if action in ("nack", "release"):  # first: if the request fails, they must still not be acknowledged
            self._handed_back.update((one, None) for one in receipts if isinstance(one, str))
            while len(self._handed_back) > self._handed_back_max:
                self._handed_back.popitem(last=False)
        return await self._send_receipts(action, name, receipts, **with_seconds(fields))

    async def _send_receipts(
        self, action: str, name: str, receipts: list[Any], **fields: Any
    ) -> dict[str, int]:
        counts = {"settled": 0, "late": 0}
        for first in range(0, len(receipts) or 1, RECEIPTS_MAX):
            part = {"action": action, "name": name, "receipts": receipts[first : first + RECEIPTS_MAX]}
            header = (await self._session.ask(Op.SETTLE, part | fields)).header
            counts = {key: count + header[key] for key, count in counts.items()}
        return counts

    def _not_handed_back(self, given: Receipts) -> list[Any]:
        receipts = _receipts_of(given)
        if handed_back := self._handed_back:
            return [one for one in receipts if not (isinstance(one, str) and one in handed_back)]
        return receipts

    @cached_property
    def _handed_back(self) -> OrderedDict[str, None]:
        """The latest receipts that were nacked or released. A cluster forgets them when it restarts."""
        return OrderedDict()

    def _hand_back(self, name: str, request: Request) -> None:
        if request.reply is not None and (receipts := request.reply.header["receipts"]):
            self._session.post(Op.SETTLE, {"action": "release", "name": name, "receipts": receipts})


def seconds_of(duration: float | timedelta) -> float:
    """Return a `timedelta` in seconds. Other values pass through, for the cluster to refuse."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def checked_wait_s(given: float | timedelta) -> float:
    """Return a `wait_s` in seconds; raises `CallerError`."""
    if not isinstance(wait_s := seconds_of(given), int | float) or not wait_s >= 0:
        raise CallerError("`wait_s` must be a number of seconds, 0 or more", seen=wait_s)
    return wait_s


def _receipts_of(given: Receipts) -> list[Any]:
    """Return the receipts. Other values pass through, for the cluster to refuse."""
    several = [given] if isinstance(given, QueueItem | str) or not isinstance(given, Iterable) else given
    return [one.receipt if isinstance(one, QueueItem) else one for one in several]


def wire_settings(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return a queue's settings as a cluster takes them: times in seconds, and owners as a list of texts."""
    settings = with_seconds(dict(given))
    if isinstance(owners := settings.get("owners"), list | tuple):
        settings["owners"] = list(map(name_text, owners))
    elif isinstance(owners, set | frozenset):  # their order differs between processes, and would be a change
        settings["owners"] = sorted(map(name_text, owners), key=str)
    elif isinstance(owner := name_text(owners), str):
        settings["owners"] = [owner]
    if isinstance(settings.get("include"), str):
        settings["include"] = [settings["include"]]
    if isinstance(settings.get("time_zone"), tzinfo):
        settings["time_zone"] = str(settings["time_zone"])
    for field in settings.keys() & {"key", "order_by", "watch"}:
        settings[field] = _attribute_names(settings[field])
    for field, value in settings.items():
        if isinstance(value, float) and not math.isfinite(value):  # null in JSON
            raise CallerError(f"`{field}` must be finite", seen=str(value))
        try:
            as_json(value)
        except ProtocolError as error:
            raise CallerError(f"`{field}` cannot have this value", seen=error.seen) from None
    return settings


def _attribute_names(given: Any) -> Any:
    """Replace each ``attr(name)`` with its name, without importing the builders."""
    if isinstance(given, list | tuple):
        return list(map(_attribute_names, given))
    return getattr(given, "_name", None) or given


def _listed(values: Any) -> Any:
    """Return an iterable as a list. Other values pass through, for the cluster to refuse."""
    return list(values) if isinstance(values, Iterable) and not isinstance(values, str | bytes) else values
