"""Validates and numbers changes before they are committed.

A *staged* change has a version and a handle. Later requests are validated as if it were applied, but batches
do not see it. The registry takes staged changes in version order as they become durable, or discards them all
if a commit fails.

The rows of a slice are written at once, ahead of the catalogue's counts, so applying them needs no space.
A set may be huge and is often staged only to be checked, so space is reserved for its rows instead.
"""

import math
import time
from collections.abc import Callable, Iterable, MutableMapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import compress, count, groupby, islice, repeat
from operator import add, attrgetter
from typing import Any, NamedTuple, TypeAlias

import msgspec
from msgspec.structs import replace

from pubsub_cluster.base.budget import Budget, NotQuick, QuickBudget
from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    ExpressionError,
    LimitError,
    PreconditionError,
    PubSubError,
    SegmentError,
    UnknownIdError,
)
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.base.split_dict import SplitDict
from pubsub_cluster.base.tenants import check_label, qualified, tenant_of
from pubsub_cluster.language.checks.storage import has_check
from pubsub_cluster.language.compiler.vocabulary import NumberedForm
from pubsub_cluster.language.lint.findings import SET_CODE, Finding, findings_to_json
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.lint.rules import NEVER
from pubsub_cluster.language.names import check_name
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.record import (
    CHANGEABLE_KEYS,
    DEFAULT_OWNER,
    SubscriptionRecord,
    members_of,
    record_of,
)
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import (
    PAUSED,
    ExpressionReader,
    Form,
    compile_within_budget,
    decoded,
    owned_form,
)
from pubsub_cluster.language.syntax.mistakes import is_mistake
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.sets import DIGEST_BITS
from pubsub_cluster.registry.capacity import changes_bound
from pubsub_cluster.registry.clear_conditions import ClearConditions
from pubsub_cluster.registry.prepared import NEW, UNSETTLED, Prepared
from pubsub_cluster.registry.row_table import LiveSubscription, RowTable
from pubsub_cluster.shm.catalogue import NO_COUNTS, CatalogueCounts, CatalogueWriter
from pubsub_cluster.storage.change_groups import (
    ADDED,
    EDITED,
    SUBSCRIBE,
    UNSUBSCRIBE,
    UPDATE,
    Change,
    new_rows,
)

_UPDATE_KEYS = CHANGEABLE_KEYS | {"id", "if_revision", "join"}
_UNSUBSCRIBE_KEYS = frozenset({"id", "if_revision"})

LARGE_CHANGES = 16_384  # a dictionary of more takes milliseconds to resize or to free
QUICK_SIZE_BYTES_MAX = 4_096  # a few milliseconds of parsing
# Many owners often have the same rule. Most checks get no numbered form, so the whole forms are
# cached here. Rules with `$seq` or `$str` are not, because a short one can expand to a huge form.
KEPT_FORMS_MAX, KEPT_SIZE_BYTES_MAX = 512, 1_024

Answer: TypeAlias = dict[str, Any]
Undo: TypeAlias = Callable[[], None] | None
type Guard = Callable[[Change], Undo]

_DEFAULT_RECORD = SubscriptionRecord()
_id_of = attrgetter("subscription_id")
_UNUSUAL = ChangeItem(msgspec.Raw())


class Pace(NamedTuple):
    """How an event loop keeps staging short. A call for many items may then handle only the first ones.

    Attributes
    ----------
    pass_s : float
        Time after which a pass over the items stops.
    compile : callable
        Compiles an expensive expression, or raises `NotQuick` to stop before its item.
    ready : callable
        Returns the form of an expression that was compiled ahead, and whether the linter found nothing.
    """

    pass_s: float = math.inf
    compile: Callable[[bytes, Schema, Limits], NormalForm] = compile_within_budget
    ready: Callable[[bytes], tuple[NormalForm, bool] | None] = lambda expression: None


UNHURRIED = Pace()


def _stored(error: Exception) -> Exception:
    # Its traceback refers to the list of results, and the coordinator never collects old cycles.
    return error.detached() if isinstance(error, PubSubError) else error


def _clause_count(form: Form) -> int:
    return len((form.clause_plan if isinstance(form, NumberedForm) else form).clauses or ())


def _is_same(expression: bytes, stored: bytes | None) -> bool:
    """Return whether two encoded expressions differ at most in the spacing and order of JSON."""
    return stored is not None and (expression == stored or decoded(expression) == decoded(stored))


def body_of(item: Any, keys: frozenset[str]) -> dict[str, Any]:
    """Return an item's members, which must be among `keys`; raises `ExpressionError`."""
    return members_of(item.body() if type(item) is ChangeItem else item, keys)


def _joined_by_item(set_name: str) -> Finding:
    """An item that was copied from a member has that member's ``set``, which is easily overlooked."""
    return Finding(
        SET_CODE,
        f"the item's `set` has added it to the set {set_name!r}, whose next `apply` removes it unless it has "
        "this id too. Omit `set` for a copy that stays, or pass it to the call to avoid this warning.",
    )


def _member_of(join: Any) -> tuple[str, int]:
    match join:
        case [name, int(digest)] if EDITED < digest < 1 << DIGEST_BITS:
            return check_label(name, "set"), int(digest)
    raise ExpressionError("`join` must be a set's name and the rule's digest", seen=join)


def _change_of(
    version: int,
    operation: int,
    handle: int,
    name: str,
    expression: bytes,
    record: SubscriptionRecord,
    member: tuple[str, int] | None = None,
) -> Change:
    return Change(
        version, operation, handle, name, record.owner, expression, record.valid_from, record.valid_until,
        record.metadata, record.enabled, member, record.clear_when, record.queue,
    )  # fmt: skip


class Compiled(NamedTuple):
    """A valid expression, and its JSON as the change log stores it."""

    form: Form
    expression: bytes


_live_fields = attrgetter(*LiveSubscription._fields)
_new_compiled = partial(tuple.__new__, Compiled)


class _Plain(NamedTuple):
    """The first items of a request in columns. The form is None where an item needs `Staging.subscribe`."""

    ids: list[str]
    forms: list[Form | None]
    owned: list[Form | None]  # with the equality of a named tenant
    expressions: list[bytes]
    records: list[SubscriptionRecord]


class Staging:
    """Validates changes and assigns their versions and handles.

    Attributes
    ----------
    expressions : ExpressionReader
    conditions : ClearConditions
    version_min : int
        Earlier versions may have been given to changes that were lost.
    next_version, next_handle : int
        Of the next change and of the next new subscription.
    general_count : int
        Expressions so far that took more than looking their predicates up.
    guard : callable or None
        Sees each valid change just before it is staged, and may raise to refuse it. What it returns is
        called if the change's row then cannot be written.
    check_queues, carry_over : callable
        A cluster sets these to the methods of `Addressing`. An engine has no queues.
    check_size : callable
        Takes the forms of the staged changes and of further ones; raises if the workers could not hold them.
    leftovers : list
        The lists and dictionaries that a large set has left, which the coordinator frees in slices.
    """

    def __init__(
        self,
        table: RowTable,
        schema: Schema,
        limits: Limits,
        make_reader: Callable[[Schema, Limits], ExpressionReader] = ExpressionReader,
    ) -> None:
        self.schema = schema
        self.limits = limits
        self.next_version = self.version_min = 1
        self.next_handle = 1
        self.linter = Linter(schema, real_clock=False)
        self.conditions = ClearConditions(self.linter)
        self.guard: Guard | None = None
        self.check_size: Callable[[Iterable[Form | None], Iterable[Form | None]], None] = lambda *_: None
        self.check_queues: Callable[[str, tuple[str, ...]], None] = lambda *_: None
        self.carry_over: Callable[[Change, Form, LiveSubscription, Change | None], Change] = (
            lambda change, *_: change
        )
        self.pace = UNHURRIED
        self.general_count = 0
        self._budget = QuickBudget(limits)
        self._quickly = self._budget.context().run
        self._make_reader = make_reader
        self.expressions = make_reader(schema, limits)
        self._with_check: dict[bytes, NormalForm] = {}
        self._table = table
        self._staged_live = 0  # what the staged changes add to the number of subscriptions
        self.leftovers: list[Any] = []
        self._overlay: MutableMapping[str, Change] = {}  # by id: the last staged change
        self._changes: list[Change] = []  # in version order
        self._forms: list[Form | None] = []  # of each change, as it is stored; None for a removal
        self._written_count = 0  # the first staged changes, whose rows are written ahead
        self._undos: list[Undo] | None = None  # from the guard, during `with_rows`
        self._is_one_by_one = False  # the last rows did not fit together, and the next item had to wait
        self.reserved = NO_COUNTS  # upper bound of what the staged changes of a set need

    def take_schema(self, schema: Schema) -> None:
        """Switch to an extended schema."""
        self.schema = schema
        self.expressions = self._make_reader(schema, self.limits)
        self._with_check.clear()
        before, self.linter = self.linter, Linter(schema, self.linter.real_clock)
        self.linter.clock_us = before.clock_us
        self.conditions = ClearConditions(self.linter)

    def answer_of(self, change: Change, form: Form, is_stored: bool = False) -> Answer:
        """Return the result of a subscribe or update that is not staged yet, or else `is_stored`.

        Raises what `findings_of` does.
        """
        answer = {
            "ok": True,
            "id": change.subscription_id,
            "handle": change.handle,
            "clauses": _clause_count(form),
        }
        expression, start, end = change.expression or b"", change.valid_from, change.valid_until
        if is_stored:
            found = self.linter.check(form, expression, start, end, is_stored=True)
        else:
            found = self.findings_of(change.subscription_id, form, expression, start, end)
        answer["never"] = NEVER in found
        if change.clear_when is not None:
            found = [
                *found,
                *self.conditions.check(
                    change.clear_when, self.expressions.stored_form_of, change.owner, form, is_stored=True
                ),
            ]
        if found:
            answer["warnings"] = findings_to_json(found)
        return answer

    def findings_of(
        self, name: str, form: Form, expression: bytes, valid_from: int | None, valid_until: int | None
    ) -> Sequence[Finding]:
        """Return the warnings; raise for a mistake, unless the subscription `name` has it already."""
        try:
            return self.linter.check(form, expression, valid_from, valid_until)
        except CallerError:
            if (live := self.find(name)) is None:
                raise
        if not _is_same(expression, self._expression(name)):
            self.linter.check(form, expression)
        self.linter.check_window(
            None if valid_from == live.valid_from else valid_from,
            None if valid_until == live.valid_until else valid_until,
        )
        return self.linter.check(form, expression, valid_from, valid_until, is_stored=True)

    def with_rows[Staged](self, stage: Callable[[Any], Staged], given: Any) -> Staged:
        """Call a method that stages changes, and write their rows ahead. After an error, none is staged."""
        first, next_handle = len(self._changes), self.next_handle
        undos = self._undos = []
        try:
            staged = stage(given)
            self.check_size(islice(self._forms, first), self._forms[first:])
            # A small set may still wait for its commit, and rows are in the order of their versions.
            self._write(self._table.catalogue, slice(self._written_count, None))
        except Exception:
            for undo in filter(None, reversed(undos)):
                undo()
            self._unstage(first)
            self.next_handle = next_handle
            raise
        finally:
            self._undos = None
        self._written_count, self.reserved = len(self._changes), NO_COUNTS
        return staged

    def many_with_rows(self, items: Sequence[Any], are_new: bool) -> list[tuple[Change, Answer] | Exception]:
        """Stage subscriptions or updates. If their rows do not fit together, accept those that do."""
        stage = self.subscribe if are_new else self.update
        if not self._is_one_by_one:
            with suppress(Exception):
                return self.with_rows(self.subscribe_many if are_new else partial(self.each, stage), items)
        results = self.each(partial(self.with_rows, stage), items)
        self._is_one_by_one = not results  # or compiling a later item could displace the first one for ever
        return results

    def write_again(self, copy: CatalogueWriter) -> None:
        """Write the rows that are ahead into a copy of the catalogue, which has only the applied ones."""
        self._write(copy, slice(self._written_count))

    def _write(self, catalogue: CatalogueWriter, part: slice) -> None:
        forms = self._forms[part]
        if changes := list(compress(self._changes[part], forms)):
            catalogue.append_ahead(new_rows(changes, list(filter(None, forms))))

    def _unstage(self, first: int) -> None:
        if dropped := self._changes[first:]:
            del self._changes[first:], self._forms[first:]
            self.next_version -= len(dropped)
            self._staged_live -= sum([ADDED[change.operation] for change in dropped])
            for change in dropped:
                self._overlay.pop(change.subscription_id, None)
            self._overlay.update(zip(map(_id_of, self._changes), self._changes, strict=True))

    def subscribe_many(self, items: Sequence[Any]) -> list[tuple[Change, Answer] | Exception]:
        """Stage new subscriptions, each as `subscribe` does.

        Returns
        -------
        list of (Change, dict) or Exception
            What `subscribe` returns or raises, item by item.
        """
        plain = self._quickly(self._plain, items)
        until_s = time.monotonic() + self.pace.pass_s
        are_new = [False] * len(plain.forms)
        if len(self._table.ids) + self._staged_live + len(plain.forms) <= self.limits.subscriptions_max:
            rows = self._table.rows_of(plain.ids)
            are_new = [row < 0 and form is not None for row, form in zip(rows, plain.forms, strict=True)]
        results: list[tuple[Change, Answer] | Exception] = []
        for is_new, alike in groupby(are_new):
            stop = len(results) + len(list(alike))
            if is_new:
                results += self._subscribe_plain(plain, slice(len(results), stop))
            self._add_each(self.subscribe, items[len(results) : stop], results, until_s)
            if len(results) < stop:
                break
        return results

    def unsubscribe_many(self, ids: Sequence[Any]) -> list[tuple[Change, Answer] | Exception]:
        """Stage removals, each as `unsubscribe` does."""
        if self.guard is not None:
            return self.each(self.unsubscribe, ids)
        texts = [name if type(name) is str else "" for name in ids]
        rows = self._table.rows_of(texts)
        results: list[tuple[Change, Answer] | Exception] = []
        for name, row, handle, owner in zip(ids, rows, *self._table.handles_and_owners(rows), strict=True):
            if row < 0 or name in self._overlay:
                try:
                    results.append(self.unsubscribe(name))
                except Exception as error:
                    results.append(_stored(error))
                continue
            change = Change(self.next_version, UNSUBSCRIBE, handle, name, owner, None, None, None)
            self._stage(change, None)
            results.append((change, {"ok": True, "id": name, "handle": handle}))
        return results

    def each(
        self, stage: Callable[[Any], tuple[Change, Answer]], items: Sequence[Any]
    ) -> list[tuple[Change, Answer] | Exception]:
        """Call `stage` on each item, collecting results and exceptions."""
        results: list[tuple[Change, Answer] | Exception] = []
        self._add_each(stage, items, results, time.monotonic() + self.pace.pass_s)
        return results

    def _add_each(
        self,
        stage: Callable[[Any], tuple[Change, Answer]],
        items: Sequence[Any],
        results: list[tuple[Change, Answer] | Exception],
        until_s: float,
    ) -> None:
        for item in items:
            if results and time.monotonic() > until_s:
                break
            try:
                results.append(stage(item))
            except NotQuick:
                break
            except Exception as error:
                results.append(_stored(error))

    def _plain(self, items: Sequence[Any]) -> _Plain:
        """Validate the usual items, as many as the pace allows; those with an error are not usual."""
        size_bytes_max, until_s = self.limits.name_size_bytes_max, time.monotonic() + self.pace.pass_s
        unset, typed = msgspec.UNSET, [item if type(item) is ChangeItem else _UNUSUAL for item in items]
        ids = [
            name if type(name := item.id) is str and name.isascii() and len(name) <= size_bytes_max else ""
            for item in typed
        ]
        expressions = [bytes(item.expr) for item in typed]
        forms = self.expressions.known.known_texts(expressions)
        owned, records = forms.copy(), [_DEFAULT_RECORD] * len(typed)
        for number, item in enumerate(typed):
            has_only_names = (
                item.valid_from is item.valid_until is item.metadata is unset
                and item.enabled is item.if_revision is item.clear_when is item.queue is item.join is unset
            )
            form, owner = forms[number], item.owner
            if has_only_names and owner is unset and ids[number] and form is not None:
                continue
            forms[number] = owned[number] = None
            if ids[number] and len(expressions[number]) <= QUICK_SIZE_BYTES_MAX:
                is_short = type(owner) is str and owner.isascii() and 0 < len(owner) <= size_bytes_max
                try:
                    if has_only_names and is_short:
                        records[number] = SubscriptionRecord(None, owner)
                    elif not has_only_names or owner is not unset:
                        records[number] = self._plain_record(item)
                    self._budget.renew()
                    form = form or self._quick_form(item.expr, expressions[number])
                    forms[number], owned[number] = form, owned_form(form, records[number].owner)
                except NotQuick, PubSubError:
                    pass
            if time.monotonic() > until_s:
                stop = number + 1
                return _Plain(ids[:stop], forms[:stop], owned[:stop], expressions[:stop], records[:stop])
        return _Plain(ids, forms, owned, expressions, records)

    def _plain_record(self, item: ChangeItem) -> SubscriptionRecord:
        """Validate an item; raises `NotQuick` if its condition needs `subscribe`."""
        record = record_of(item.body(), self.limits)
        if record.queue:
            self.check_queues(record.owner, record.queue)
        if record.clear_when is not None:
            self.conditions.check(record.clear_when, self._quick_condition, record.owner)
        return record

    def _quick_condition(self, condition: bytes) -> Form:
        if len(condition) > QUICK_SIZE_BYTES_MAX:
            raise NotQuick
        self._budget.renew()
        return self._quick_form(msgspec.Raw(condition), condition)

    def _subscribe_plain(self, plain: _Plain, part: slice) -> list[tuple[Change, Answer] | Exception]:
        """Stage usual items whose ids are not applied; the last ones may be left."""
        ids, expressions, records = plain.ids[part], plain.expressions[part], plain.records[part]
        if len(set(ids)) < len(ids) or not self._overlay.keys().isdisjoint(ids):
            return []
        forms = list(filter(None, plain.forms[part]))
        is_default = records.count(_DEFAULT_RECORD) == len(records)
        numbers = count(self.next_version), repeat(SUBSCRIBE), count(self.next_handle)
        if is_default:
            changes = list(
                map(Change, *numbers, ids, repeat(DEFAULT_OWNER), expressions, *[repeat(None)] * 2)
            )
        else:
            changes = list(map(_change_of, *numbers, ids, expressions, records))
        try:
            answers = self._answers_of(changes, forms, is_default)
        except Exception:
            return []  # one by one, a mistake or an internal error fails only its item
        refusals = self._drop_refused(changes)
        forms = list(filter(None, plain.owned[part]))
        del forms[len(changes) :], answers[len(changes) :]
        if not is_default:
            forms = [form if one.enabled else PAUSED for one, form in zip(changes, forms, strict=True)]
        self.next_handle += len(changes)
        self._staged_live += len(changes)
        self._stage_all(changes, forms)
        return [*zip(changes, answers, strict=True), *refusals]

    def _stage_all(self, changes: list[Change], forms: Sequence[Form | None]) -> None:
        self.next_version += len(changes)
        self._overlay.update(zip(map(_id_of, changes), changes, strict=True))
        self._changes += changes
        self._forms += forms

    def _answers_of(self, changes: list[Change], forms: list[Form], is_default: bool) -> list[Answer]:
        """Do what `answer_of` does for many forms; with `is_default`, no change has a window."""
        answers = [
            {"ok": True, "id": one.subscription_id, "handle": one.handle, "clauses": clauses, "never": False}
            for one, clauses in zip(changes, map(_clause_count, forms), strict=True)
        ]
        has_only_rules = is_default or all(
            [one.valid_from is one.valid_until is None and one.clear_when is None for one in changes]
        )
        for number in self.linter.doubtful(forms) if has_only_rules else range(len(forms)):
            answers[number] = self.answer_of(changes[number], forms[number])
        return answers

    def _drop_refused(self, changes: list[Change]) -> list[Exception]:
        """Remove the changes from the first one on that the guard refuses, and return its error, if any."""
        if self.guard is not None:
            for number, change in enumerate(changes):
                try:
                    self._admit(change)
                except Exception as error:
                    del changes[number:]
                    return [_stored(error)]
        return []

    def subscribe(
        self, item: Any, compiled: Compiled | None = None, member: tuple[str, int] | None = None
    ) -> tuple[Change, Answer]:
        """Stage a new subscription; return its change and the answer for its sender.

        With `compiled`, it is part of a set, which has compiled and linted it. `member` is as in `Change`.

        Raises
        ------
        CallerError
            When the item is not well formed or its id exists; nothing is changed.
        """
        change, form = self.new_subscription(item, compiled, member)
        answer = self._stage_row(change, form, is_of_set=compiled is not None)
        if change.member and isinstance(item, dict) and "set" in item and "join" in item:
            name = change.member[0]
            if qualified(tenant_of(change.owner), name) in self._table.details.sets:
                answer["warnings"] = [*answer.get("warnings", ()), *findings_to_json([_joined_by_item(name)])]
        self.next_handle += 1
        return change, answer

    def new_subscription(
        self, item: Any, compiled: Compiled | None = None, member: tuple[str, int] | None = None
    ) -> tuple[Change, Form]:
        """Return the change that `subscribe` would stage, and the form of its expression."""
        limits, handle = self.limits, self.next_handle
        if (live := len(self._table.ids) + self._staged_live + 1) > limits.subscriptions_max:
            what, remedy = "live subscriptions", "Unsubscribe some; expired ones count too."
            check_limit("subscriptions_max", live, limits.subscriptions_max, what, remedy)
        body = item.body() if type(item) is ChangeItem else item
        if isinstance(body, dict) and "join" in body:
            member = _member_of((body := dict(body)).pop("join"))
        record = record_of(body, limits)
        name = self._new_id(record.id, handle, record.owner)
        if record.queue:
            self.check_queues(record.owner, record.queue)
        form, expression = compiled or self.compile(body)
        if compiled is None and record.clear_when is not None:
            self.check_condition(name, record.clear_when, record.owner)
        return _change_of(self.next_version, SUBSCRIBE, handle, name, expression, record, member), form

    def first_change(
        self, name: str, record: SubscriptionRecord, expression: bytes, member: tuple[str, int]
    ) -> Change:
        """Return the change that adds a valid member under a free id, for `prepare`."""
        return _change_of(self.next_version, SUBSCRIBE, self.next_handle, name, expression, record, member)

    def prepare(self, change: Change, form: Form | None, prepared: Prepared) -> None:
        """Add a valid change to `prepared`. Only another change of the same id can make it invalid."""
        name, revision = change.subscription_id, NEW
        if name in self._overlay:  # a rollback may give its version to another change
            revision = UNSETTLED
        elif change.operation != SUBSCRIBE:
            revision = self._table.row_versions.version_of(self._table.ids.find(name))
        if form is None:
            prepared.append(change, None, revision)
            return
        stored = owned_form(form, change.owner)
        stored = stored if change.enabled else PAUSED
        prepared.append(change, stored, revision)

    def stage_prepared(self, prepared: Prepared) -> list[Change]:
        """Stage changes in bulk; return the first ones as they were staged, which may be none.

        The next one then has to be staged by itself, for example because its id has been taken since.
        """
        drafts = prepared.changes
        ids, are_new = list(map(_id_of, drafts)), [one.operation == SUBSCRIBE for one in drafts]
        if (
            len(self._table.ids) + self._staged_live + sum(are_new) > self.limits.subscriptions_max
            or len(set(ids)) < len(ids)
            or not self._overlay.keys().isdisjoint(ids)
        ):
            return []
        if [
            NEW if row < 0 else self._table.row_versions.version_of(row) for row in self._table.rows_of(ids)
        ] != prepared.revisions:
            return []
        try:
            self.check_size(self._forms, prepared.forms)
            self.reserved = self._reserved_with(prepared.capacity)
        except LimitError, SegmentError:
            return []
        handles = count(self.next_handle)
        changes: list[Change] = [
            replace(one, version=version, handle=next(handles) if is_new else one.handle)
            for version, one, is_new in zip(count(self.next_version), drafts, are_new, strict=False)
        ]
        self._drop_refused(changes)
        self.next_handle += sum(are_new[: len(changes)])
        self._staged_live += sum([ADDED[change.operation] for change in changes])
        if len(self._overlay) >= LARGE_CHANGES and isinstance(self._overlay, dict):
            self._overlay = SplitDict(self._overlay)
        self._stage_all(changes, prepared.forms[: len(changes)])
        return changes

    def update(
        self, item: Any, compiled: Compiled | None = None, member: tuple[str, int] | None = None
    ) -> tuple[Change, Answer]:
        """Stage new values for some fields of a live subscription; it keeps its handle, owner and set."""
        change, form = self.changed_subscription(item, compiled, member)
        return change, self._stage_row(change, form, is_of_set=compiled is not None)

    def changed_subscription(
        self, item: Any, compiled: Compiled | None = None, member: tuple[str, int] | None = None
    ) -> tuple[Change, Form]:
        """Return the change that `update` would stage, and the form of its expression."""
        body = body_of(item, _UPDATE_KEYS)
        name, live = self._known(body.get("id"), body.get("if_revision"))
        kept = {"valid_from": live.valid_from, "valid_until": live.valid_until, "enabled": live.enabled}
        record = record_of(kept | {key: body[key] for key in CHANGEABLE_KEYS & body.keys()}, self.limits)
        record.owner = live.owner
        if "metadata" not in body:
            record.metadata = live.metadata
        if "clear_when" not in body:
            record.clear_when = live.clear_when
        if "queue" not in body:
            record.queue = live.queue
        elif record.queue:
            self.check_queues(record.owner, record.queue)
        if "expr" not in body and not CHANGEABLE_KEYS.isdisjoint(body):
            body = {}
            form, expression = compiled or self._compile_stored(self._expression(name))
        else:
            form, expression = compiled or self.compile(body)
        if compiled is None and record.clear_when is not None:
            self.check_condition(name, record.clear_when, record.owner)
        if "join" in body:
            member = _member_of(body["join"])
            if live.member is not None and live.member[0] != member[0]:
                remedy = "Choose another id, or remove it from that set first."
                raise DuplicateIdError("this id belongs to another set", seen=live.member[0], remedy=remedy)
        if member is None and live.member is not None:
            member = live.member[0], EDITED
        change = _change_of(self.next_version, UPDATE, live.handle, name, expression, record, member)
        return self.carry_over(change, form, live, self._overlay.get(name)), form

    def unsubscribe(self, item: Any) -> tuple[Change, Answer]:
        """Stage the removal of a live subscription, given its id, or ``id`` and ``if_revision``."""
        change = self.removal(item)
        self._stage(change, None)
        return change, {"ok": True, "id": change.subscription_id, "handle": change.handle}

    def removal(self, item: Any) -> Change:
        """Return the change that `unsubscribe` would stage."""
        body = body_of(item, _UNSUBSCRIBE_KEYS) if isinstance(item, dict) else {"id": item}
        name, live = self._known(body.get("id"), body.get("if_revision"))
        return Change(self.next_version, UNSUBSCRIBE, live.handle, name, live.owner, None, None, None)

    def _stage_row(self, change: Change, form: Form, is_of_set: bool) -> Answer:
        stored = owned_form(form, change.owner)  # also of a paused one, so that resuming it cannot fail
        answer = {} if is_of_set else self.answer_of(change, form)
        if not change.enabled:
            stored = PAUSED
        reserved = self.reserved
        if is_of_set:
            self.check_size(self._forms, [stored])
            reserved = self._reserved_with(changes_bound([change], [stored]))
        self._stage(change, stored)
        self.reserved = reserved
        return answer

    def _admit(self, change: Change) -> None:
        undo = None if self.guard is None else self.guard(change)
        if self._undos is not None:
            self._undos.append(undo)

    def _stage(self, change: Change, form: Form | None) -> None:
        if self.guard is not None:
            self._admit(change)
        self.next_version += 1
        self._staged_live += ADDED[change.operation]
        self._overlay[change.subscription_id] = change
        self._changes.append(change)
        self._forms.append(form)

    def _new_id(self, name: str | None, handle: int, owner: str) -> str:
        if name is None:
            name = qualified(tenant_of(owner), f"s{handle}")
            while self.find(name) is not None:
                name += "'"
            return name
        last = self._overlay.get(name)
        if self._table.ids.find(name) >= 0 if last is None else last.operation != UNSUBSCRIBE:
            raise DuplicateIdError(
                "a subscription with this id exists", seen=name, remedy="Use update, or another id."
            )
        return name

    def _known(self, given: Any, if_revision: Any = None) -> tuple[str, LiveSubscription]:
        name = check_name(given, what="subscription id", limits=self.limits)
        live = self.find(name)
        if live is None:
            raise UnknownIdError("no subscription has this id", seen=name, remedy="Subscribe it first.")
        if if_revision is not None:
            self._check_revision(name, if_revision)
        return name, live

    def _check_revision(self, name: str, expected: Any) -> None:
        if type(expected) is not int:
            raise ExpressionError("`if_revision` must be a `revision` from `describe`", seen=expected)
        change = self._overlay.get(name)
        if expected != (
            self._table.row_versions.version_of(self._table.ids.find(name))
            if change is None
            else change.version
        ):
            raise PreconditionError(
                "the subscription has changed since this revision", seen=expected, remedy="Read it again."
            )

    def _expression(self, name: str) -> bytes:
        change = self._overlay.get(name)
        return (
            self._table.expression_of(self._table.ids.find(name))
            if change is None
            else change.expression or b""
        )

    def find(self, name: str) -> LiveSubscription | None:
        """Return a subscription as it is after the staged changes; None if there is none."""
        change = self._overlay.get(name)
        if change is not None:
            if change.operation == UNSUBSCRIBE:
                return None
            return LiveSubscription._make(_live_fields(change))
        row = self._table.ids.find(name)
        return None if row < 0 else self._table.live_at(row, name)

    def compile(self, body: dict[str, Any]) -> Compiled:
        """Compile an item's expression; raises `CallerError`, or `NotQuick` as the pace says."""
        if "expr" not in body:
            raise ExpressionError("the expression is missing", seen=sorted(body), remedy='Give it as "expr".')
        given = body["expr"]
        try:
            expression = msgspec.json.encode(given)
        except TypeError, ValueError, RecursionError:
            Budget(self.limits).run(self.expressions.normalised, given)  # raises a more specific error
            raise
        if type(given) is str and (known := self.expressions.known.known_text(given, len(expression))):
            return _new_compiled((known, expression))
        if len(expression) <= QUICK_SIZE_BYTES_MAX:
            try:
                self._budget.renew()
                return _new_compiled((self._quickly(self._quick_form, given, expression), expression))
            except NotQuick:
                pass
        form = self.expressions.supported(self.pace.compile(expression, self.schema, self.limits))
        return Compiled(form, expression)

    def _compile_stored(self, expression: bytes) -> Compiled:
        try:
            return self.compile({"expr": msgspec.Raw(expression)})
        except LimitError:  # it was accepted under other limits, and its owner must still be able to pause it
            return Compiled(self.expressions.stored_form_of(expression), expression)

    def check_condition(
        self, name: str, condition: bytes, owner: str, rule: Form | None = None
    ) -> Sequence[Finding]:
        """Validate a ``clear_when`` and return its warnings; raises what `compile` and `findings_of` do."""

        def form_of(one: bytes) -> Form:
            live = self.find(name)
            if live is not None and one == live.clear_when:
                return self._compile_stored(one).form
            return self.compile({"expr": msgspec.Raw(one)}).form

        try:
            return self.conditions.check(condition, form_of, owner, rule)
        except CallerError as error:
            if (
                not is_mistake(error)
                or not (live := self.find(name))
                or not _is_same(condition, live.clear_when)
            ):
                raise
        return self.conditions.check(condition, form_of, owner, rule, is_stored=True)

    def _quick_form(self, given: Any, expression: bytes) -> Form:
        reader = self.expressions
        if type(given) is not msgspec.Raw and type(given) is not str:
            return reader.normalised(given)
        if (kept := self._with_check.get(expression)) is not None:
            return kept
        if (ready := self.pace.ready(expression)) is not None:
            self.general_count += 1
            if ready[1]:
                self.linter.note_clean(ready[0], expression)
            return reader.supported(ready[0])
        form = reader.form_of(expression)
        if isinstance(form, NumberedForm):
            return form
        self.general_count += 1
        if has_check(form) and len(expression) <= KEPT_SIZE_BYTES_MAX and b"$s" not in expression:
            if len(self._with_check) >= KEPT_FORMS_MAX:
                self._with_check.clear()
            self._with_check[expression] = form
        return form

    def _reserved_with(self, needed: CatalogueCounts) -> CatalogueCounts:
        """Reserve space for more rows of a set, so that writing them cannot fail; return the total."""
        total = CatalogueCounts._make(map(add, self.reserved, needed))
        self._table.catalogue.ensure_capacity(total)
        return total

    def changes(self) -> list[Change]:
        """Return the staged changes in version order."""
        return self._changes.copy()

    def take(self, change_count: int) -> tuple[list[Change], list[Form | None]]:
        """Return the next staged changes, which are durable, and their forms; `drop_applied` follows."""
        self._written_count = max(self._written_count - change_count, 0)
        if change_count == len(self._changes):  # copying a large set would take long
            taken, self._changes, self._forms = (self._changes, self._forms), [], []
            return taken
        taken = self._changes[:change_count], self._forms[:change_count]
        del self._changes[:change_count], self._forms[:change_count]
        return taken

    def drop_applied(self, changes: Sequence[Change]) -> None:
        """Drop applied changes, at least one, from the staging state."""
        overlay, version = self._overlay, changes[-1].version
        if version == self.next_version - 1:  # nothing else is staged
            self._clear_overlay()
            self.reserved, self._staged_live = NO_COUNTS, 0
            return
        self._staged_live -= sum([ADDED[change.operation] for change in changes])
        for change in changes:
            if overlay.get(change.subscription_id) is change:
                del overlay[change.subscription_id]

    def _clear_overlay(self) -> None:
        if type(self._overlay) is SplitDict:
            self.leftovers += self._overlay.parts
        self._overlay = {}

    def forget(self, version: int) -> None:
        """Discard all staged changes; `version` is the last applied one."""
        self._changes, self._forms, self._written_count = [], [], 0
        self._table.catalogue.take_back()
        self.reserved = NO_COUNTS
        self._staged_live = 0
        self._clear_overlay()
        self.next_version = max(version + 1, self.version_min)
        # Handles are never reused, so the ones given to the forgotten changes stay unused.
