"""Calls that look into a cluster at a bounded cost: search, history, tail, and what queues would do."""

from numbers import Integral
from typing import Any

from pubsub_cluster.base.errors import EventError, ForbiddenError, LimitError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN, check_limit
from pubsub_cluster.calls.queue_outcomes import QueueOutcomes
from pubsub_cluster.client.catalogue import CatalogueCalls
from pubsub_cluster.client.sending import document_of
from pubsub_cluster.client.session import Session
from pubsub_cluster.language.record import name_text
from pubsub_cluster.protocol.messages import LISTED_MAX, Op


class InspectionCalls:
    """Part of `Calls`."""

    _session: Session
    _catalogue: CatalogueCalls

    async def search(self, text: str, *, after: int = 0, limit: int = LISTED_MAX) -> dict[str, Any]:
        """Scan some subscriptions for those whose id, owner and expressions contain every word of `text`.

        Returns ``items``, the number ``scanned``, and ``next``: the `after` of the next call, or None at
        the end. ``items`` can be empty before the end.
        """
        return await self._inspect(Op.SEARCH, text=text, after=after, limit=limit)

    async def history(self, since: int = 0) -> dict[str, Any]:
        """Return throughput and latency per second (``points``), and swaps and resizes (``marks``).

        It covers at most 15 minutes. Pass a reply's ``until`` as `since` to get only what is new.
        """
        return await self._inspect(Op.HISTORY, since=since)

    async def tail(
        self, after: int = 0, *, text: str = "", id: str = "", owner: str = ""
    ) -> list[dict[str, Any]]:
        """Return a sample of the latest events, matched and unmatched, whose ``at`` is above `after`.

        Sampling starts with the first call and stops five seconds after the last. It can be limited to
        events that contain every word of `text`, matched the subscription `id`, or notified `owner`.
        """
        given = {
            name: value
            for name, value in (("text", text), ("id", name_text(id)), ("owner", name_text(owner)))
            if value
        }
        return list((await self._inspect(Op.TAIL, after=after, **given))["events"])

    async def explain_queues(
        self, id: str, event: Any, *, holds: bool, at: int | None = None
    ) -> QueueOutcomes | None:
        """Return only `Explanation.queues`, given whether the subscription's expression `holds` on the event.

        It is None if there is no queue that the account may read, or if `at` is given and the cluster has no
        injected clock.

        Raises
        ------
        UnknownIdError, EventError, LimitError
        """
        if isinstance(at, Integral):
            at = min(max(int(at), INT64_MIN), INT64_MAX - 1)
        fields = {"id": name_text(id), "holds": holds, "at": at}
        reply = await self._ask_about(event, Op.EXPLAIN, fields)
        return None if reply is None else QueueOutcomes.from_reply(reply)

    async def explain_previous(self, event: Any) -> dict[str, Any]:
        """Return what an event would gain as `previous`; nothing if the cluster refuses to say."""
        try:
            reply = await self._ask_about(event, Op.PREVIOUS, {})
        except EventError, LimitError:  # the explanation reports these
            return {}
        return {} if reply is None else dict(reply["result"])

    async def _ask_about(self, event: Any, op: Op, fields: dict[str, Any]) -> dict[str, Any] | None:
        document = document_of(event)
        # The cluster cannot refuse a much larger frame: ZeroMQ drops the connection.
        size_bytes_max = await self._catalogue.limit("batch_size_bytes_max")
        check_limit(
            "batch_size_bytes_max",
            len(document),
            size_bytes_max,
            "bytes in an event",
            "Leave out attributes that no rule or queue reads.",
        )
        try:
            return (await self._session.ask(op, fields, [document])).header
        except ForbiddenError:
            return None

    async def _inspect(self, op: Op, **fields: Any) -> dict[str, Any]:
        header = (await self._session.ask(op, fields)).header
        return {name: header[name] for name in sorted(header.keys() - {"op", "request", "ok"})}
