"""Helpers to validate, size and describe the items of a change request."""

from __future__ import annotations

from typing import Any

import msgspec

from pubsub_cluster.language.compiler.normalise import never
from pubsub_cluster.language.compiler.vocabulary import Conjunction
from pubsub_cluster.language.errors import ExpressionError
from pubsub_cluster.language.subscription import Form
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.shm.catalogue import CatalogueCounts, NewRow, capacity_needed
from pubsub_cluster.shm.files.change_groups import Change


def capacity_bound(change: Change, form: Form) -> CatalogueCounts:
    """Return an upper bound on the catalogue space that a change needs."""
    expression = change.expression or b""
    if isinstance(form, Conjunction):
        clauses = 1
        literals = predicates = len(form.numbers)
    elif form.clauses is None or b"$" in expression:
        return capacity_needed(new_row(change, form))
    else:
        clauses, literals, predicates = len(form.clauses), sum(map(len, form.clauses)), len(form.predicates)
    return CatalogueCounts(
        1,
        int(change.valid_from is not None or change.valid_until is not None),
        len(change.subscription_id.encode()),
        clauses,
        literals,
        predicates,
        2 * predicates + expression.count(b","),
        2 * len(expression) + len(change.owner.encode()),
        2 * predicates,
        1,
    )


def new_row(change: Change, form: Form) -> NewRow:
    """Return the catalogue row of a change that adds one."""
    return NewRow(
        change.handle,
        change.subscription_id,
        change.owner,
        form,
        change.valid_from,
        change.valid_until,
    )


def shape_of(form: Form) -> dict[str, Any]:
    """Return the reply fields that describe a normal form."""
    if isinstance(form, Conjunction):
        return {"clauses": 1, "never": False}
    return {"clauses": len(form.clauses) if form.clauses is not None else 0, "never": never(form)}


def or_none(value: Any) -> Any:
    """Return a member of an item; None where it is absent."""
    return None if value is msgspec.UNSET else value


def body_of(item: Any, keys: frozenset[str]) -> dict[str, Any]:
    """Return an item's members, which must be among `keys`; raises `ExpressionError`."""
    if type(item) is ChangeItem:
        item = item.body()
    if not isinstance(item, dict):
        raise ExpressionError(
            "a subscription must be a JSON object", seen=type(item).__name__, limit=sorted(keys)
        )
    if not keys.issuperset(item):
        unknown = item.keys() - keys
        raise ExpressionError("unknown key in a subscription", seen=sorted(unknown), limit=sorted(keys))
    return item
