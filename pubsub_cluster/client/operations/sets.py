"""Calls for named sets of subscriptions, which a deployment manages as a whole."""

import contextlib
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    LimitError,
    PreconditionError,
    PubSubError,
    UnknownIdError,
)
from pubsub_cluster.base.flags import flag
from pubsub_cluster.base.tenants import check_label
from pubsub_cluster.calls.file_items import FileItems, Omissions
from pubsub_cluster.calls.plans import NOTHING_APPLIED, Definition, Plan, refusal, removal_doubt
from pubsub_cluster.client.catalogue import CatalogueCalls
from pubsub_cluster.client.operations.consuming import ConsumeCalls
from pubsub_cluster.client.operations.preview import PreviewCalls
from pubsub_cluster.client.operations.queues import wire_settings
from pubsub_cluster.language.record import DEFAULT_OWNER, Name, name_text
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.queues import OWNERS_MAX, whole_settings
from pubsub_cluster.protocol.sets import REPORTED_MAX

ATTEMPTS_MAX = 5
UNWATCHED_CODE = "unwatched_keys"
WAIT_S_PER_CHANGE = 0.002
"""Added to the client's timeout, since one request carries all changes."""
EFFECTS_MAX = 5_000
"""Rules that a dry run tries on recent events; more would not fit into its time limit."""


class SetCalls(PreviewCalls, ConsumeCalls):
    """Part of `Calls`."""

    _catalogue: CatalogueCalls

    async def apply(
        self,
        name: str,
        rules: Iterable[Mapping[str, Any]],
        *,
        owner: Name | None = None,
        queues: Mapping[str, Mapping[str, Any]] | None = None,
        dry_run: bool = False,
        allow_empty: bool = False,
        adopt: bool = False,
    ) -> Plan:
        """Make the named set equal to `rules`, in one atomic step: add, change and remove its subscriptions.

        No event sees part of the change, and subscriptions outside the set are not touched. Repeating the
        call changes nothing, so after an error it is safe to try again.

        Parameters
        ----------
        name : str
        rules : iterable of mapping
            As for `subscribe_many`, such as from `read_subscriptions`. A rule without an id gets one from its
            content. Omitted fields return to their defaults, but a rule that has an owner must name one.
        owner : str, optional
            The owner of the rules that do not name one.
        queues : mapping, optional
            The arguments of `queue_put` by name. Omitted ones return to their defaults. The queues are
            stored first, and never deleted.
        dry_run : bool
            Check everything and change nothing. The plan then has each rule's effect on recent events.
        allow_empty : bool
            Confirm a removal that looks like an accident: `rules` or one of its files has no rules, or more
            than half of the set, and more than ten rules, would go.
        adopt : bool
            Take over subscriptions that have one of the ids and belong to no set.

        Raises
        ------
        CallerError
            A rule or queue is refused, and nothing has changed. ``fields["errors"]`` lists ``id`` and
            ``error`` of the refused rules.
        """
        dry_run, allow_empty = flag("dry_run", dry_run), flag("allow_empty", allow_empty)
        default = name_text(owner)
        if isinstance(rules, FileItems) and rules.omissions.is_started:
            raise CallerError(
                f"{NOTHING_APPLIED}some of the rules have already been read, and would be removed",
                remedy="Call `read_subscriptions` again.",
            )
        definition = await self._compute(partial(Definition, check_label(name, "set"), rules, default))
        if isinstance(rules, FileItems):
            await self._check_omissions(definition, rules.omissions, default, allow_empty or dry_run)
        return await self._apply(definition, queues, dry_run, allow_empty, flag("adopt", adopt))

    async def _check_omissions(
        self, definition: Definition, omissions: Omissions, owner: str | None, allow_empty: bool
    ) -> None:
        """Refuse to remove rules that may be in what was not read."""
        error = omissions.error
        if error is None and omissions.without_rules and definition.rules and not allow_empty:
            removed = (await self._digests(definition.name)).keys() - definition.rules.keys()
            error = omissions.removal_doubt(definition.name, list(removed))
        if error is not None:
            error.condition = NOTHING_APPLIED + error.condition
            raise error
        if omissions.settings:
            await self._check_settings(definition, omissions.settings, owner)

    async def _check_settings(
        self, definition: Definition, settings: dict[str, list[dict[str, Any]]], owner: str | None
    ) -> None:
        """Refuse to remove a rule that is still a line of a file that was skipped as settings."""
        removed = (await self._digests(definition.name)).keys() - definition.rules.keys()
        for path, lines in settings.items() if removed else ():
            # An id from this call depends on the owner, and one from the command does not.
            both = [*({"expr": line.get("expr")} for line in lines), *lines]
            ids = {id for one in {None, owner} for id in Definition(definition.name, both, one).rules}
            if found := removed & ids:
                raise CallerError(
                    f"nothing was applied, because {path} was skipped as settings, but has a rule of the set",
                    seen=min(found),
                    remedy="If it holds rules, give it the ending .txt or name it directly. Otherwise, apply "
                    "once without this file, which removes them.",
                )

    async def _apply(
        self,
        definition: Definition,
        queues: Mapping[str, Mapping[str, Any]] | None,
        dry_run: bool,
        allow_empty: bool,
        adopt: bool,
    ) -> Plan:
        queues = {
            name: whole_settings(wire_settings(given)) if isinstance(given, Mapping) else given
            for name, given in (queues or {}).items()
        }
        queue_changes = await self._queue_changes(queues)
        if queue_changes:
            accepts = {one["name"]: partial(_accepts, queues[one["name"]]) for one in queue_changes}
            await self._compute(partial(definition.plan_queues, accepts, await self._default_owner()))
        warned: list[dict[str, Any]] = []
        if dry_run or queue_changes:
            plan = await self._apply_rules(definition, True, allow_empty or dry_run, adopt)
            if dry_run:
                return await self._with_effects(replace(plan, queues=queue_changes), definition)
            # A changed queue may no longer show what it had of the old rules.
            warned = [one for one in plan.warnings if one["code"] == UNWATCHED_CODE]
        narrowed = {}
        for change in queue_changes:  # before the rules, so that no match misses its queue
            settings = dict(queues[change["name"]])
            if change["change"] == "changed" and (
                wider := _wider_selection(await self._queue_request("get", change["name"]), settings)
            ):  # the old rules match until they are replaced
                narrowed[change["name"]], settings = settings, settings | wider
            stored = await self._queue_request("put", change["name"], settings=settings)
            if "secret" in stored:
                change["secret"] = stored["secret"]
        plan = await self._apply_rules(definition, False, allow_empty, adopt)
        for queue, settings in narrowed.items():
            await self._queue_request("put", queue, settings=settings)
        known = {(one["id"], one["message"]) for one in plan.warnings}
        earlier = [one for one in warned if (one["id"], one["message"]) not in known]
        return replace(plan, queues=queue_changes, warnings=earlier + plan.warnings)

    async def sets(self) -> dict[str, int]:
        """Return the number of subscriptions in each named set. A set exists while it has any."""
        return dict((await self._session.ask(Op.SETS, {})).header["result"])

    async def set_members(self, name: str) -> list[str]:
        """Return the sorted ids of a set's subscriptions."""
        return sorted(await self._digests(check_label(name, "set")))

    async def _digests(self, name: str) -> dict[str, int]:
        digests: dict[str, int] = (await self._session.ask(Op.SETS, {"name": name})).header["result"]
        return digests

    async def _default_owner(self) -> str:
        return (await self._session.ask(Op.WHOAMI, {})).header["result"]["owner"] or DEFAULT_OWNER

    async def _queue_changes(self, queues: Mapping[str, Mapping[str, Any]]) -> list[dict[str, str]]:
        changes = []
        for name, settings in queues.items():
            try:
                if change := (await self._queue_request("check", name, settings=settings))["change"]:
                    changes.append({"name": name, "change": change})
            except CallerError as error:
                error.condition = (
                    f"nothing was applied, because the queue {name!r} is refused: {error.condition}"
                )
                raise
        return changes

    async def _apply_rules(
        self, definition: Definition, dry_run: bool, allow_empty: bool, adopt: bool
    ) -> Plan:
        await self._catalogue.await_given_up()
        for _ in range(ATTEMPTS_MAX - 1):
            try:
                return await self._attempt(definition, dry_run, allow_empty, adopt)
            except PreconditionError:  # the set was changed after its digests were read
                continue
        return await self._attempt(definition, dry_run, allow_empty, adopt)

    async def _attempt(self, definition: Definition, dry_run: bool, allow_empty: bool, adopt: bool) -> Plan:
        plan = await self._compute(partial(definition.plan, await self._digests(definition.name), dry_run))
        await self._check_owners(definition, plan)
        size_bytes_max = await self._catalogue.limit("batch_size_bytes_max")
        buffers = await self._compute(partial(definition.buffers, plan, size_bytes_max))
        if definition.errors:
            raise refusal(definition.errors, len(definition.errors))
        if not allow_empty and (doubt := removal_doubt(plan)):
            raise doubt
        if not buffers:
            return plan
        unwatched = await self._unwatched_keys(plan, definition)  # afterwards, the old owners are gone
        fields = {**definition.fields(), "dry_run": dry_run, "adopt": adopt}
        request = await self._session.send(Op.APPLY, fields, buffers)
        request.deadline_s += WAIT_S_PER_CHANGE * sum(map(len, (plan.added, plan.changed, plan.removed)))
        reply = (await self._session.wait(request)).header
        if reply["errors"]:
            raise refusal(reply["errors"], reply["error_count"])
        return replace(plan, warnings=unwatched + reply["warnings"])

    async def _check_owners(self, definition: Definition, plan: Plan) -> None:
        """Refuse a forgotten `owner`. The cluster cannot see it for rules whose ids come from their owner."""
        if plan.removed and (added := await self._compute(partial(definition.ownerless, plan.added))):
            described = await self._catalogue.describe(plan.removed[:REPORTED_MAX], False)
            owners = Counter(one["owner"] for one in described if not isinstance(one, PubSubError))
            for owner, _ in owners.most_common(1):
                earlier = await self._compute(partial(Definition, definition.name, added, owner))
                if owner != DEFAULT_OWNER and not earlier.rules.keys().isdisjoint(plan.removed):
                    raise DuplicateIdError(
                        f"{NOTHING_APPLIED}a subscription has an owner, and its rule names none",
                        seen=owner,
                        remedy="Name its owner, in the rule or with `owner`.",
                    )

    async def _unwatched_keys(self, plan: Plan, definition: Definition) -> list[dict[str, Any]]:
        """Warn of the silence timers that end with a rule that is removed, or made anew for another owner."""
        queues = await self.queue_list() if plan.removed or plan.changed else []
        watching = []
        for name in [one["name"] for one in queues if one["silence_s"] and one["remembered"]]:
            with contextlib.suppress(CallerError):  # deleted meanwhile
                watching.append(await self.queue_get(name))  # the list of queues omits their owners
        if not watching:
            return []
        gone = (
            "the queue {} stops watching its keys, so a device that has just fallen silent is not reported. "
            "To edit such a rule, give it an id and keep that."
        )
        moved = "with its new owner, the queue {} watches each key only from its next match."
        default = await self._default_owner()
        given = {id: definition.rules[id].get("owner") for id in plan.changed}
        owners = {id: str(default if owner is None else owner) for id, owner in given.items()}
        ids = [*plan.removed, *owners]
        return [
            {
                "id": id,
                "code": UNWATCHED_CODE,
                "message": (moved if id in owners else gone).format(queue["name"]),
            }
            for id, before in zip(ids, await self._catalogue.describe(ids, False), strict=True)
            if not isinstance(before, PubSubError) and owners.get(id) != before["owner"]
            for queue in watching
            if _accepts(queue, before["owner"])
        ][:REPORTED_MAX]

    async def _with_effects(self, plan: Plan, definition: Definition) -> Plan:
        ids = [*plan.changed, *plan.removed, *plan.added][:EFFECTS_MAX]
        if not ids:
            return plan
        versions = {}
        for id, before in zip(ids, await self._catalogue.describe(ids, True), strict=True):
            if isinstance(before, LimitError):  # the reply was full; each fits on its own
                [before] = await self._catalogue.describe([id], True)
            if isinstance(before, PubSubError) and not isinstance(before, UnknownIdError):
                raise before
            versions[id] = None if isinstance(before, PubSubError) else before, definition.rules.get(id)
        effects, event_count = await self._effects(versions)
        return replace(plan, effects=effects, event_count=event_count)


def _wider_selection(old: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return queue settings that select exactly the owners of both; None if `new` does, or none can."""
    if _covers(new, old):
        return None
    if _covers(old, new):
        return {"owners": old["owners"], "owner_prefix": old["owner_prefix"]}
    if old["owners"] and new.get("owners"):
        owners = sorted({*old["owners"], *new["owners"]})
        return {"owners": owners} if len(owners) <= OWNERS_MAX else None
    return None


def _accepts(settings: Mapping[str, Any], owner: str) -> bool:
    owners = settings.get("owners")
    return owner in owners if owners else owner.startswith(settings.get("owner_prefix") or "")


def _covers(outer: Mapping[str, Any], inner: Mapping[str, Any]) -> bool:
    """Return whether the queue settings `outer` select every owner that `inner` select."""
    owners = inner.get("owners")
    if outer.get("owners"):
        return owners is not None and set(owners) <= set(outer["owners"])
    prefix = outer.get("owner_prefix") or ""
    return all(name.startswith(prefix) for name in owners or [inner.get("owner_prefix") or ""])
