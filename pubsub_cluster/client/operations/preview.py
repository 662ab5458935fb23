"""The `preview` call. The cluster supplies its schema and sample; the client evaluates them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.calls.encoding import Batch
from pubsub_cluster.calls.splitting import split_batch
from pubsub_cluster.client.session import Session
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.messages import Op

if TYPE_CHECKING:
    from pubsub_cluster.preview.effects import Item
    from pubsub_cluster.preview.report import Preview


class PreviewCalls:
    """Part of `Calls`."""

    _session: Session

    async def preview(
        self,
        expression: Any,
        events: Batch = None,
        *,
        dialect: str | None = None,
        examples: int = 3,
        time_limit_s: float = 5.0,
    ) -> Preview:
        """Report how a subscription would behave, without subscribing or publishing anything.

        Parameters
        ----------
        expression : str, dict, Expression or Condition
        events : optional
            Anything that `publish` takes. The default is a sample of recently published events.
        dialect : str, optional
            As for `subscribe`.
        examples : int
            Maximum matching events to return.
        time_limit_s : float
            Stop testing events after this long; see `Preview.complete`.

        Raises
        ------
        ExpressionError, DomainError, LimitError
            The expression is invalid.
        """
        written = expression_json(in_dialect(expression, dialect))
        schema, limits, sample = await self.sample()

        def work() -> Preview:
            from pubsub_cluster.preview.run import preview  # loads the tuner's cost model

            given = split_batch(events, limits.batch_size_bytes_max, limits.events_per_batch_max)
            return preview(
                written, sample if events is None else given, schema, limits, examples, time_limit_s
            )

        return await self._compute(work)

    async def sample(self) -> tuple[Schema, Limits, list[Payload]]:
        """Return the cluster's schema and limits, and about 1,000 recent events as batches for `publish`."""
        from pubsub_cluster.protocol.batch.recent import decode_sample

        hello, reply = await self._session.hello(), await self._session.ask(Op.SAMPLE, {})
        limits = Limits(**hello["limits"])
        return Schema.from_json(reply.header["schema"]), limits, decode_sample(reply.buffers[0])

    async def _effects(
        self, versions: Mapping[str, tuple[Item, Item]]
    ) -> tuple[dict[str, dict[str, int]], int]:
        """Return the effects of changes on recent events, and the number of those."""
        from pubsub_cluster.preview.effects import effects

        schema, limits, sample = await self.sample()
        return await self._compute(lambda: effects(versions, sample, schema, limits))

    async def _compute[T](self, work: Callable[[], T]) -> T:
        """Run `work`; `AsyncClient` moves it to a thread."""
        return work()
