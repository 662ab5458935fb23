"""Validates the ``clear_when`` of subscriptions.

A condition has no catalogue row, so it is compiled only for its errors and warnings. Many rules have the
same one, and pay for it once.
"""

from collections.abc import Callable
from typing import NamedTuple

from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.base.tenants import MARK
from pubsub_cluster.language.compiler.vocabulary import unnumbered
from pubsub_cluster.language.lint.clearing import IMPLIES_RULE, READ_AS_WORDS, implies, is_read_as_words
from pubsub_cluster.language.lint.findings import COST_CODE, Finding
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.lint.rules import NEVER
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.record import DEFAULT_OWNER, IN_CLEAR_WHEN, about_clear_when
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import Form, compile_within_budget, owned_form

KEPT_MAX, KEPT_SIZE_BYTES_MAX = 4_096, 4 << 20
_NEVER = Finding(NEVER.code, "no event can satisfy it, so a match never ends.")


class _Checked(NamedTuple):
    findings: tuple[Finding, ...]
    form: NormalForm
    mistake: ExpressionError | None  # only a stored condition may have one


class ClearConditions:
    """Remembers the latest conditions that are valid under a linter's schema. Not thread-safe."""

    def __init__(self, linter: Linter) -> None:
        self._linter = linter
        self._valid: RecentCache[_Checked] = RecentCache(KEPT_MAX, KEPT_SIZE_BYTES_MAX)

    def check(
        self,
        condition: bytes | None,
        form_of: Callable[[bytes], Form],
        owner: str = DEFAULT_OWNER,
        rule: Form | None = None,
        is_stored: bool = False,
    ) -> tuple[Finding, ...]:
        """Return the warnings for a condition; `form_of` compiles a new one.

        Raises `CallerError` as `form_of` and `Linter.check` do.
        """
        if condition is None:
            return ()
        found, form, mistake = self._alone(condition, form_of, owner)
        if mistake is not None and not is_stored:
            raise about_clear_when(
                ExpressionError(mistake.condition, remedy=mistake.remedy, **mistake.fields)
            )
        if rule is not None and implies(form, unnumbered(rule)):
            found += (Finding(IMPLIES_RULE.code, IN_CLEAR_WHEN + IMPLIES_RULE.message),)
        return found

    def _alone(self, condition: bytes, form_of: Callable[[bytes], Form], owner: str) -> _Checked:
        key = condition, owner.startswith(MARK)
        if (known := self._valid.get(key)) is not None:
            return known
        try:
            form = form_of(condition)
            owned_form(form, owner)  # refuses the attribute that is reserved in a named tenant
        except CallerError as error:
            raise about_clear_when(error) from None
        mistake = None
        try:
            linted = [_NEVER if one == NEVER else one for one in self._linter.check(form, condition)]
        except ExpressionError as error:
            linted, mistake = [], error.detached()
        linted += [READ_AS_WORDS] * is_read_as_words(condition)
        found = tuple([Finding(code, IN_CLEAR_WHEN + text) for code, text in linted if code != COST_CODE])
        # The last one stays whatever its size, so that its answer does not compile it again.
        known = _Checked(found, unnumbered(form), mistake)
        self._valid.add(None, key, known, min(len(condition), KEPT_SIZE_BYTES_MAX))
        return known


def check_condition(
    condition: bytes | None, schema: Schema, limits: Limits, rule: Form | None = None
) -> tuple[Finding, ...]:
    """Do what `ClearConditions.check` does, for a preview of one subscription."""
    if condition is None:
        return ()
    return ClearConditions(Linter(schema)).check(
        condition, lambda one: compile_within_budget(one, schema, limits), rule=rule
    )
