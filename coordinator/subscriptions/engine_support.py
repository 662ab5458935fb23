"""Restrictions that apply with an alternative engine (``start --engine NAME``).

These engines are for small catalogues and may support only part of the language. Unsupported or excess
subscriptions are refused, as is a data directory that already contains them.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import ExpressionError, ProtocolError, StartError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.config import ENGINE_SUBSCRIPTIONS_MAX, LAYOUT_ENGINE, ClusterConfig
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.compiler.from_conditions import ConditionCompiler
from pubsub_cluster.language.compiler.vocabulary import unnumbered
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import ExpressionReader, Form, decoded
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.system.entry_points import engine_plugin

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from pubsub_cluster.registry.registry import Registry


class SupportedReader(ExpressionReader):
    """An `ExpressionReader` that refuses what a matcher does not support.

    Parameters
    ----------
    schema, limits
        As for `ExpressionReader`.
    engine : str
        Name of the matcher.
    """

    def __init__(self, schema: Schema, limits: Limits, engine: str) -> None:
        super().__init__(schema, limits)
        self._engine, self._matcher = engine, engine_plugin().make_matcher(engine)
        self._unchecked = ExpressionReader(schema, limits)
        self.known = ConditionCompiler(schema, limits)  # stays empty, so that every expression is checked

    def form_of(self, expression: bytes) -> Form:
        """Do what `normalised` does for an encoded expression."""
        return self.normalised(decoded(expression))

    def stored_form_of(self, expression: bytes) -> Form:
        """Compile without asking the matcher: `check_stored` does, and names the subscription."""
        return self._unchecked.stored_form_of(expression)

    def normalised(self, given: Any) -> NormalForm:
        """Return the normal form of a supported expression.

        Raises
        ------
        ExpressionError
            The matcher does not support it; the error has its reason.
        """
        return self.supported(super().normalised(given))

    def supported(self, form: NormalForm) -> NormalForm:
        """Return `form`, or raise `ExpressionError` if the matcher does not support it."""
        reason = self.refusal(form)
        if reason is not None:
            raise ExpressionError(
                f"the cluster's engine {self._engine} does not support the subscription: {reason}",
                limit=f"the language of {self._engine}",
                remedy="Rewrite the expression, or start the cluster without --engine.",
            )
        return form

    def refusal(self, form: NormalForm) -> str | None:
        """Return why the matcher does not support an expression; None: it does."""
        reason: str | None = self._matcher.supports(expression_of(form))
        return reason


def limits_of(config: ClusterConfig) -> Limits:
    """Return the limits for subscriptions under the cluster's engine."""
    if config.engine == LAYOUT_ENGINE:
        return config.limits
    most = min(config.limits.subscriptions_max, ENGINE_SUBSCRIPTIONS_MAX)
    return replace(config.limits, subscriptions_max=most)


def reader_of(config: ClusterConfig) -> Callable[[Schema, Limits], ExpressionReader]:
    """Return the expression reader factory for the cluster's engine."""
    if config.engine == LAYOUT_ENGINE:
        return ExpressionReader
    return partial(SupportedReader, engine=config.engine)


def limit_size(config: ClusterConfig, registry: Registry) -> None:
    """Have a registry refuse the subscriptions with which the engine's index would be too large."""
    if config.engine == LAYOUT_ENGINE or engine_plugin().MATCHERS[config.engine].check_size is None:
        return
    size = engine_plugin().SizeCheck(config.engine)

    def check(*given: Iterable[Form | None]) -> None:
        staged, new = (list(map(unnumbered, filter(None, forms))) for forms in given)
        size.check(registry.reader, registry.catalogue.counts().rows, staged, new)

    registry.staging.check_size = check


def check_stored(config: ClusterConfig, registry: Registry) -> None:
    """Check at start-up that the engine supports the stored subscriptions.

    Raises
    ------
    StartError
        There are too many subscriptions, or one is outside its language.
    """
    if config.engine == LAYOUT_ENGINE:
        return
    remedy = "Start without --engine, or use another data directory."
    most = limits_of(config).subscriptions_max
    if registry.live_count > most:
        raise StartError(
            f"there are too many subscriptions for the engine {config.engine}",
            seen=registry.live_count,
            limit=most,
            remedy=remedy,
        )
    catalogue = CatalogueReader.of(registry.catalogue)
    reader = SupportedReader(config.schema, config.limits, config.engine)
    removed = catalogue.columns.removed_version[: registry.catalogue.counts().rows]
    for row in (removed == 0).nonzero()[0].tolist():
        reason = reader.refusal(catalogue.normal_form(row))
        if reason is not None:
            raise StartError(
                f"the engine {config.engine} does not support a stored subscription: {reason}",
                seen=catalogue.subscription_id(row),
                remedy=remedy,
            )


def needs_layout_engine(config: ClusterConfig, what: str) -> None:
    """Raise `ProtocolError` for an alternative engine; `what` completes the message."""
    if config.engine != LAYOUT_ENGINE:
        raise ProtocolError(
            f"a cluster with an engine other than `{LAYOUT_ENGINE}` {what}",
            seen=config.engine,
            remedy="Start the cluster without --engine.",
        )
