"""Compares the rules of a named set with what a cluster holds, and describes the outcome.

The cluster stores a digest with each member, so an unchanged rule is neither sent nor compiled.
"""

import contextlib
import dataclasses
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from hashlib import blake2s
from operator import xor
from typing import Any

import numpy as np
import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    ExpressionError,
    PubSubError,
    error_from_dict,
)
from pubsub_cluster.base.limits import INT64_MAX, check_limit
from pubsub_cluster.calls.changes import encode_item, parts_of, with_wire_values
from pubsub_cluster.language.record import name_text, queue_names, without_reported
from pubsub_cluster.language.timestamps import base_time
from pubsub_cluster.protocol.messages import SUBSCRIBE_ITEM_FIELDS, as_json
from pubsub_cluster.protocol.sets import APPLY_SIZE_BYTES_MAX, DIGEST_BITS, REPORTED_MAX

ITEMS_PER_BUFFER = 1_000
UNASKED_REMOVALS_MAX = 10
"""So many rules may go without a confirmation, even if they are most of their set."""
NOTHING_APPLIED = "nothing was applied, because "
_USUAL_KEYS = frozenset({"id", "owner", "expr"})
_NOT_BUILT = str, dict
_SHIFT = 64 - DIGEST_BITS
# Expression trees are dataclasses, and as plain JSON an AND would equal an OR.
_CANONICAL = orjson.OPT_SORT_KEYS | orjson.OPT_PASSTHROUGH_DATACLASS


@dataclass(frozen=True, slots=True)
class Plan:
    """What `Client.apply` has changed or, in a dry run, would change. A plan without changes is false.

    Attributes
    ----------
    name : str
    dry_run : bool
    added, changed, removed : list of str
        Ids.
    unchanged_count : int
    warnings : list of dict
        ``id``, ``code`` and ``message`` for the rules of the plan; the first 1,000 of each code.
    queues : list of dict
        ``name`` and ``change`` (``added`` or ``changed``), and the ``secret`` of a new webhook, which cannot
        be shown again.
    effects : dict of str to dict
        In a dry run, by id: how many recent events the rule has ``gained`` and ``lost``. A rule is missing
        if the time ran out before it.
    event_count : int
        The recent events that `effects` refers to.
    """

    name: str
    dry_run: bool
    added: list[str]
    changed: list[str]
    removed: list[str]
    unchanged_count: int
    warnings: list[dict[str, Any]] = field(default_factory=list)
    queues: list[dict[str, str]] = field(default_factory=list)
    effects: dict[str, dict[str, int]] = field(default_factory=dict)
    event_count: int = 0

    def __bool__(self) -> bool:
        return bool(self.added or self.changed or self.removed or self.queues)

    def to_json(self) -> dict[str, Any]:
        """Return the fields as a dictionary."""
        return {one.name: getattr(self, one.name) for one in dataclasses.fields(self)}


def removal_doubt(plan: Plan) -> CallerError | None:
    """Return why a plan needs a confirmation: it removes all or most of its set, as a cut file would."""
    count, kept_count = len(plan.removed), len(plan.changed) + plan.unchanged_count
    if count and not (kept_count or plan.added):
        condition = f"there are no rules, so all {count:,} of the set would be removed"
    elif count > max(kept_count, UNASKED_REMOVALS_MAX):
        condition = f"{count:,} of the {count + kept_count:,} rules of {plan.name} would be removed"
        condition += f", such as {min(plan.removed)}"
    else:
        return None
    remedy = "If that is intended, confirm it with `allow_empty` (--allow-empty)."
    return CallerError(condition, seen=plan.name, remedy=remedy, removed_count=count)


class Definition:
    """The rules that a set should have. `owner` is for those that name none.

    Attributes
    ----------
    rules : dict of str to mapping
    digests : dict of str to int
        Both by id.
    errors : list of dict
        ``id`` and ``error`` of the rules that cannot be sent.
    planned_queues : set of str
        The queues that are added or changed first. A dry run omits them, since the cluster would refuse them.
    """

    def __init__(self, name: str, rules: Iterable[Mapping[str, Any]], owner: str | None) -> None:
        if isinstance(rules, str | bytes | Mapping):
            raise ExpressionError("expected many rules, not one", seen=rules, remedy="Put it in a list.")
        self.name = name
        self.errors: list[dict[str, Any]] = []
        self.planned_queues: set[str] = set()
        self._anonymous: set[str] = set()
        self._owner = owner
        # Rules with built conditions are hashed as they are sent, so the order of their fields counts.
        self._sent: dict[str, bytes] = {}
        # One tight pass for each step: with short rules, these take as long as reading the files.
        named = [
            rule if type(rule) is dict and type(rule.get("id")) is str else self._named(rule, owner)
            for rule in map(self._without_builder, rules)
        ]
        usable = [rule for rule in named if rule is not None]
        if owner is not None:
            usable = [rule if rule.get("owner") is not None else {**rule, "owner": owner} for rule in usable]
        hashed = [blake2s(self._encoded(rule)).digest() for rule in usable]
        hashes = np.frombuffer(b"".join(hashed), "<u8")
        ids = [rule["id"] for rule in usable]
        self.rules = dict(zip(ids, usable, strict=True))
        self.digests: dict[str, int] = dict(
            zip(ids, np.maximum(hashes[::4] >> _SHIFT, 1).tolist(), strict=True)
        )
        if len(self.rules) < len(ids):
            error = DuplicateIdError("two rules have this id", remedy="Rename or remove one of them.")
            for id, count in Counter(ids).items():
                if count > 1 and id not in self._anonymous:
                    self._refuse(id, error)

    def _without_builder(self, rule: Any) -> Any:
        """Encode the `Condition` of a rule with only id, owner and expr, so that it is freed early."""
        if type(rule) is not dict or isinstance(built := rule.get("expr"), _NOT_BUILT):
            return rule
        if not hasattr(built, "written") or not _USUAL_KEYS.issuperset(rule):
            return rule
        wire = with_wire_values(rule)
        if wire is rule:
            return rule
        if self._owner is not None and wire.get("owner") is None:
            wire = {**wire, "owner": self._owner}
        id, owner = wire.get("id"), wire.get("owner", "")
        if type(id) is not str or type(owner) is not str or not (id + owner).isprintable():
            return rule  # `encode_item` converts or refuses such names
        self._sent[id] = trimmed(orjson.dumps(wire, default=base_time))
        return wire

    def _named(self, rule: Any, owner: str | None) -> dict[str, Any] | None:
        """Return a rule as a dictionary with an id, or refuse it."""
        from pubsub_cluster.protocol.subscription_lines import content_id  # imports the dialects

        try:
            if not isinstance(rule, Mapping):
                remedy = 'Give {"id": ..., "expr": ...}.'
                raise ExpressionError("a rule is not a mapping", seen=rule, remedy=remedy)
            if (id := name_text(rule.get("id"))) is None:
                owned = rule if owner is None or rule.get("owner") is not None else {**rule, "owner": owner}
                encoded = encode_item(owned, SUBSCRIBE_ITEM_FIELDS, INT64_MAX)
                self._anonymous.add(id := f"{self.name}/{content_id(orjson.loads(encoded))}")
            elif not isinstance(id, str):
                raise ExpressionError("the id is not a string", seen=id)
        except PubSubError as error:
            self._refuse(None, error)
            return None
        return {**rule, "id": id}

    def _encoded(self, rule: dict[str, Any]) -> bytes:
        if rule["id"] in self._sent:
            if rule["id"] not in self._anonymous:
                return self._sent[rule["id"]]
            del self._sent[rule["id"]]  # of equal rules without an id, the last one counts
        try:
            return orjson.dumps(rule, default=base_time, option=_CANONICAL)
        except orjson.JSONEncodeError:
            try:
                sent = self._sent[rule["id"]] = encode_item(rule, SUBSCRIBE_ITEM_FIELDS, INT64_MAX)
            except PubSubError:  # `buffers` reports it, since this digest equals no stored one
                return b""
            return sent

    def _refuse(self, id: Any, error: PubSubError) -> None:
        self.errors.append({"id": id if isinstance(id, str) else None, "error": error.to_dict()})

    def plan(self, stored: Mapping[str, int], dry_run: bool) -> Plan:
        """Return the differences from the `stored` digests, and adopt those of unchanged rules."""
        known = stored.get
        differing = [id for id, digest in self.digests.items() if known(id) != digest]
        # If `joining` made the stored digest, it has sorted the fields.
        doubtful = [_sorted(self.rules[id]) for id in differing if id in stored and id in self._sent]
        others = Definition(self.name, doubtful, None).digests
        self.digests |= (same := {id: digest for id, digest in others.items() if stored[id] == digest})
        differing = [id for id in differing if id not in same]
        added = [id for id in differing if id not in stored]
        changed = [id for id in differing if id in stored]
        is_complete = len(stored) + len(added) == len(self.digests)
        removed = [] if is_complete else [id for id in stored if id not in self.digests]
        return Plan(self.name, dry_run, added, changed, removed, len(self.digests) - len(differing))

    def ownerless(self, ids: Iterable[str]) -> list[dict[str, Any]]:
        """Return those of some rules that were given neither an id nor an owner."""
        rules = (self.rules[id] for id in ids if id in self._anonymous)
        return [rule | {"id": None} for rule in rules if rule.get("owner") is None]

    def plan_queues(self, accepts: Mapping[str, Callable[[str], bool]], default_owner: str) -> None:
        """Set `planned_queues`, and refuse each rule that names one which will not accept its owner."""
        self.planned_queues = set(accepts)
        for id, rule in self.rules.items():
            if rule.get("queue") is None:
                continue
            owner = default_owner if rule.get("owner") is None else str(name_text(rule["owner"]))
            with contextlib.suppress(ExpressionError):  # `buffers` reports it
                for name in self.planned_queues.intersection(queue_names(rule["queue"])):
                    if not accepts[name](owner):
                        remedy = "Name another queue, or change its `owners` or `owner_prefix`."
                        condition = f"the queue {name!r} does not accept this owner"
                        self._refuse(id, CallerError(condition, seen=owner, remedy=remedy))

    def fields(self) -> dict[str, Any]:
        """Return the header fields that describe the set."""
        return {
            "name": self.name,
            "size": len(self.digests),
            "checksum": reduce(xor, self.digests.values(), 0),
        }

    def buffers(self, plan: Plan, size_bytes_max: int) -> list[bytes]:
        """Return the buffers of the request for a plan; rules that cannot be encoded go to `errors`."""
        put = []
        for id in (*plan.changed, *plan.added):
            try:
                item, rule = self._sent.get(id), self.rules[id]
                if plan.dry_run and self.planned_queues and (named := queue_names(rule.get("queue"))):
                    item, rule = None, rule | {"queue": sorted(set(named) - self.planned_queues)}
                if item is None or len(item) > size_bytes_max:
                    item = encode_item(rule, SUBSCRIBE_ITEM_FIELDS, size_bytes_max)
                put.append(b"[%d,%b]" % (self.digests[id], item))
            except PubSubError as error:
                self._refuse(id, error)
        remove = list(map(as_json, plan.removed))
        buffers = [*_parts(b"remove", remove, size_bytes_max), *_parts(b"put", put, size_bytes_max)]
        size_bytes, remedy = sum(map(len, buffers)), "Split the set, or apply it in several steps."
        check_limit(
            "apply_size_bytes_max", size_bytes, APPLY_SIZE_BYTES_MAX, "bytes of changed rules", remedy
        )
        return buffers


def _sorted(rule: Mapping[str, Any]) -> dict[str, Any]:
    return {name: rule[name] for name in sorted(rule, key=str)}


def _parts(name: bytes, encoded: Sequence[bytes], size_bytes_max: int) -> Iterator[bytes]:
    for first, stop in parts_of(encoded, ITEMS_PER_BUFFER, size_bytes_max):
        yield b'{"%b":[%b]}' % (name, b",".join(encoded[first:stop]))


def refusal(errors: list[dict[str, Any]], count: int) -> PubSubError:
    """Return the error of an apply with invalid rules: the first one's, with all as the field ``errors``."""
    id, first = errors[0]["id"], errors[0]["error"]
    rule = "a rule" if id is None else f"the rule {id!r}"
    others = f" (and {count - 1:,} more)" if count > 1 else ""
    error = error_from_dict(first)
    refused = error_from_dict(
        first | {"condition": f"{NOTHING_APPLIED}{rule} is refused{others}: {error.condition}"}
    )
    refused.fields.update(errors=errors[:REPORTED_MAX], error_count=count)
    return refused


def joining(item: Any, default: str | None = None) -> Any:
    """Turn an item's ``set`` into the wire's ``join``, with the digest that `apply` would give the rule.

    A description only reports its set: a copy of a member must not be removed by the next `apply`.
    """
    if not (type(item) is dict or isinstance(item, Mapping)) or (default is None and "set" not in item):
        return item
    name = item.get("set") if item.keys().isdisjoint(("handle", "revision", "state")) else None
    own = {} if name is None else {"set": name}  # it stays, so that the cluster can warn of an unnoticed one
    if name is None and (name := default) is None:
        return item
    rule = without_reported(dict(item))
    return (
        rule | own | {"join": [name, next(iter(Definition("", [_sorted(rule)], None).digests.values()), 1)]}
    )
