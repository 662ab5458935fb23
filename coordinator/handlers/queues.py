"""Handles the actions of the ``queue`` request, with which clients manage named queues and consume from them.

The handler checks who may use which queue, and leaves the notifications to `coordinator.queues`. An action
that may go through a whole backlog runs in steps, so that other clients are served meanwhile, and its reply
is sent when the last step is done.
"""

import copy
import hashlib
import logging
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import Any

import msgspec
from msgspec.structs import replace

from pubsub_cluster.base.errors import (
    BusyError,
    CallerError,
    ForbiddenError,
    PreconditionError,
    PubSubError,
    StoreError,
)
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import Scope, check_label, qualified
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Principal
from pubsub_cluster.coordinator.access.webhook_accounts import WebhookAccounts
from pubsub_cluster.coordinator.queues import commands
from pubsub_cluster.coordinator.queues.backlog.queues import (
    NO_SECRET,
    NO_URL,
    Definition,
    LastCommand,
    Queue,
    unknown_queue,
)
from pubsub_cluster.coordinator.queues.backlog.stored import Command
from pubsub_cluster.coordinator.queues.changed_settings import (
    changed_settings,
    check_kept_credentials,
    gives_webhook_field,
)
from pubsub_cluster.coordinator.queues.consuming.webhook_feed import WebhookFeed
from pubsub_cluster.coordinator.queues.figures import describe
from pubsub_cluster.coordinator.queues.service import DurableService, task_queue_of
from pubsub_cluster.coordinator.queues.store.command_log import digest_of
from pubsub_cluster.coordinator.runner import TaskQueue
from pubsub_cluster.coordinator.steps import Steps, awaited, guarded
from pubsub_cluster.coordinator.subscriptions.addressing import Addressing
from pubsub_cluster.coordinator.transport.command_replies import KEPT_S
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.language.names import check_name
from pubsub_cluster.protocol.messages import Buffer, Message
from pubsub_cluster.protocol.queues import (
    ERROR_LENGTH_MAX,
    READING_ACTIONS,
    SEARCHES,
    QueueAction,
    QueueSettings,
    SearchAction,
    Skip,
    Waiting,
    Webhook,
    new_webhook_secret,
    read_fields,
    read_settings,
)
from pubsub_cluster.protocol.replies import QueueReply
from pubsub_cluster.system.log_setup import event

LISTED_MAX = 500
RESUMED_TOGETHER = 128
TASK_SIZE_BYTES = 124 << 10  # what a request counts as while it waits, so that a tenant may have 256
PREVIOUS_SECRET_S = 86_400.0
log = logging.getLogger("pubsub_cluster.coordinator")
Respond = Callable[[dict[str, Any], StoreError | None], None]


@dataclass(kw_only=True, eq=False, repr=False)
class QueueHandler:
    """Checks who may use which queue, and manages queues."""

    durable: DurableService
    feed: WebhookFeed
    accounts: WebhookAccounts
    addressing: Addressing
    limits: Limits
    reply: Callable[[bytes, Sequence[Buffer]], None]
    check_webhook: Callable[[Webhook], None]  # raises `CallerError`
    _changing: set[tuple[str, str]] = field(default_factory=set)  # tenants and names with a write in progress

    def answer(
        self,
        identity: bytes,
        message: Message,
        who: Principal,
        asked: QueueAction,
        page: Waiting,
        now_s: float,
    ) -> QueueReply | None:
        """Return the reply, or None if it is sent separately."""
        action, scope, consumers = asked.action, who.scope, self.durable.consumers
        digest = ""
        if action not in READING_ACTIONS:
            digest = digest_of(self.accounts.name_of(who), scope.tenant, message.header)
            if (first := self._first_reply(asked, scope, digest)) is not None:
                self.reply(identity, first.frames(message.request))
                return None
        if action in SEARCHES:
            queue = self.find(asked.name, scope)
            self._start(
                identity, message, queue, self._search(identity, message, queue, action, page, digest)
            )
            return None
        result: dict[str, Any] | None = None
        match action:
            case "get":
                result = describe(
                    self.durable, queue := self.find(asked.name, scope), now_s, with_owners=True
                )
                return {"result": result, "tag": _tag(queue)}
            case "check":
                result = {"change": self._change_by_put(asked, scope, self.accounts.name_of(who))}
            case "list":
                result = self._list(scope, page.after, now_s)
            case "dead":
                queue = self.find(asked.name, scope)
                self._start(
                    identity, message, queue, consumers.dead_letters(queue, identity, message.request, page)
                )
            case "replay" | "purge":
                queue = self.find(asked.name, scope)
                change = commands.change_dead(self.durable, queue, action == "replay", page.sequences)
                steps = self._change_dead(identity, message, change, digest)
                self._start(identity, message, queue, steps, task_queue_of(queue))
            case "active":
                queue = self.find(asked.name, scope)
                self._start(
                    identity, message, queue, self._list_alarms(identity, message, queue, page, scope)
                )
            case "count":
                queue = self.find(asked.name, scope)
                self._start(identity, message, queue, self._count_subscriptions(identity, message, queue))
            case "resume_all":
                self._start_for_all(
                    identity, message, scope, self._resume_all(identity, message, who, digest)
                )
            case "clock":
                self._start_for_all(identity, message, scope, self._skip_time(identity, message, scope))
            case "watch":
                self.feed.watch(identity, message.request, page.after, now_s)
            case _:
                result = self._change(identity, message, asked, scope, self.accounts.name_of(who), digest)
        return None if result is None else {"result": result}

    def tick(self) -> None:
        """Store the suspensions of revoked accounts' webhooks."""
        self.accounts.store(self._changing)

    def find(self, given: object, scope: Scope) -> Queue:
        """Return the queue of a name, if the scope may use it; raises `CallerError`."""
        queue = self.durable.outbox.queues.named(scope.tenant, given) if isinstance(given, str) else None
        if queue is None or not queue.is_open:
            raise unknown_queue(check_label(given, "queue"))
        if not is_visible(queue, scope):
            raise ForbiddenError(
                f"the queue `{given}` serves other owners", limit=scope.owner, remedy="Choose another name."
            )
        return queue

    def remove_owner(self, queue: Queue, owner: str, scope: Scope) -> Steps[bool]:
        """Take an owner out of a queue's `owners`, or delete the queue with its last; raises `StoreError`.

        Return False if the scope may not, or if other owners' notifications would be lost.
        """
        key = queue.tenant, queue.name
        yield lambda: key not in self._changing
        owners = queue.defined.settings.owners or ()
        if queue not in self.durable.outbox.queues or owner not in owners:
            return True
        others = tuple(filter(owner.__ne__, owners))
        if not is_visible(queue, scope) or (queue.waiting_count and not others):
            return False
        changed = replace(queue.defined, settings=replace(queue.defined.settings, owners=others))
        change = (
            partial(self._redefine, queue, changed, "put") if others else partial(self._delete, queue, "")
        )
        self._changing.add(key)
        try:
            yield from awaited(lambda done: change(lambda _, error: done(error)))
        finally:
            self._changing.remove(key)
        return True

    def _change_by_put(self, asked: QueueAction, scope: Scope, account: str) -> str | None:
        """Validate a ``put``, and return what it would do to the queue."""
        if self.durable.outbox.queues.named(scope.tenant, check_label(asked.name, "queue")) is None:
            self._settings(asked.settings, scope)
            return "added"
        before = self.find(asked.name, scope).defined
        return None if self._changed_settings(before, asked, scope, account) == before.settings else "changed"

    def _list(self, scope: Scope, after: int, now_s: float) -> dict[str, Any]:
        queues = self.durable.outbox.queues.of_tenant(scope.tenant)
        chosen = (one for one in queues if one.number > after and is_visible(one, scope))
        page = list(islice(chosen, LISTED_MAX))
        following = page[-1].number if len(page) == LISTED_MAX else None
        return {"queues": [describe(self.durable, one, now_s) for one in page], "next": following}

    def _start(
        self,
        identity: bytes,
        message: Message,
        queue: Queue,
        steps: Steps[None],
        task_queue: TaskQueue | None = None,
    ) -> None:
        """Run a request in steps, by default in a task queue of its own; raises `BusyError`."""
        runner, task_queue = self.durable.runner, task_queue or TaskQueue("queue", queue.tenant, object())
        runner.check_room(task_queue)
        steps = guarded(steps, partial(self.durable.outbox.queues.error_if_deleted, queue))
        runner.start(task_queue, steps, TASK_SIZE_BYTES, partial(self._respond, identity, message, {}))

    def _start_for_all(self, identity: bytes, message: Message, scope: Scope, steps: Steps[None]) -> None:
        """Run a request about all queues in steps; raises `BusyError`."""
        runner, task_queue = self.durable.runner, TaskQueue("queue", scope.tenant, object())
        runner.check_room(task_queue)
        runner.start(task_queue, steps, TASK_SIZE_BYTES, partial(self._respond, identity, message, {}))

    def _skip_time(self, identity: bytes, message: Message, scope: Scope) -> Steps[None]:
        """Shorten a tenant's retry delays, and tell the injected time and that until its next timer."""
        durable, skip_s = self.durable, read_fields(message.header, Skip, "options of `clock`").skip_s
        if not durable.timers.is_injected:
            raise CallerError(
                "this cluster uses its own clock",
                remedy="For tests, start another one with `injected_clock = true` in its --config file.",
            )
        queues = [one for one in durable.outbox.queues.of_tenant(scope.tenant) if is_visible(one, scope)]
        if skip_s:
            for queue in queues:
                durable.consumers.of(queue).leases.lanes.shorten_delays(skip_s)
                durable.reschedule(queue, ends_delays=False)
            yield lambda: not any(task_queue_of(queue) in durable.runner for queue in queues)
        result = {"now": durable.alert_state.now().at_us, "timer_in": durable.timers.next_in_us(scope.tenant)}
        self._respond(identity, message, result, None)

    def _search(
        self,
        identity: bytes,
        message: Message,
        queue: Queue,
        action: SearchAction,
        options: Waiting,
        digest: str,
    ) -> Steps[None]:
        """List, skip or discard waiting notifications. A change is answered once it is stored."""
        search = yield from commands.search(self.durable, queue, action, options)
        result = {"count": search.count, "next": search.next, "through": search.through}
        if action == "waiting":
            self.durable.consumers.list_waiting(queue, identity, message.request, search)
        elif commands.asks_only_for_end(action, options):
            self._respond(identity, message, result, None)
        else:
            self._answer_when_stored(identity, message, Command(digest, result))

    def _list_alarms(
        self, identity: bytes, message: Message, queue: Queue, options: Waiting, scope: Scope
    ) -> Steps[None]:
        if scope.owner is not None:  # a reported subscription may have been given to another owner since
            if options.owner not in (None, scope.owner):
                raise ForbiddenError(
                    "this account is bound to another owner", limit=scope.owner, remedy="Omit `owner`."
                )
            options = replace(options, owner=scope.owner)
        result = yield from commands.open_alarms(self.durable, queue, options)
        self._respond(identity, message, result, None)

    def _count_subscriptions(self, identity: bytes, message: Message, queue: Queue) -> Steps[None]:
        self._respond(identity, message, (yield from self.addressing.count_taken(queue)), None)

    def _change_dead(self, identity: bytes, message: Message, change: Steps[int], digest: str) -> Steps[None]:
        count = yield from change
        self._answer_when_stored(identity, message, Command(digest, {"count": count}))

    # ---- changes, which are answered once they are stored --------------------------------------

    def _respond(
        self, identity: bytes, message: Message, result: dict[str, Any], error: PubSubError | None
    ) -> None:
        self.reply(identity, Reply({"result": result}, error=error).frames(message.request))

    def _answer_when_stored(self, identity: bytes, message: Message, command: Command) -> None:
        """Answer a request that has changed notifications after the next checkpoint."""
        if command.result["count"]:  # otherwise a resend would be its first effect
            self.durable.outbox.carried_out(command)
        self.durable.after_checkpoint(partial(self._respond, identity, message, command.result))

    def _resume_all(self, identity: bytes, message: Message, who: Principal, digest: str) -> Steps[None]:
        """End a start's suspension of the sender's queues; for the cluster's owner, in all tenants."""
        queues = self.durable.outbox.queues
        chosen = queues if who == LOCAL_OWNER else queues.of_tenant(who.scope.tenant)
        own = [one for one in chosen if is_visible(one, who.scope)]
        held = [one for one in own if one.defined.is_catching_up]
        for first in range(0, len(held), RESUMED_TOGETHER):
            yield from self._resume_together(held[first : first + RESUMED_TOGETHER])
        result = {"count": len(held), "still_suspended": sum(bool(one.defined.suspended) for one in own)}
        self._answer_when_stored(identity, message, Command(digest, result))

    def _resume_together(self, queues: list[Queue]) -> Steps[None]:
        """Resume some queues, which can so share a commit; raises `StoreError`."""
        keys = [(queue.tenant, queue.name) for queue in queues]
        outcomes: list[StoreError | None] = []

        def done(queue: Queue, _: dict[str, Any], error: StoreError | None) -> None:
            self._changing.remove((queue.tenant, queue.name))
            outcomes.append(error)

        while not self._changing.isdisjoint(keys):
            yield lambda: self._changing.isdisjoint(keys)
        existing = [queue for queue in queues if queue in self.durable.outbox.queues]
        for queue in existing:
            self._redefine(
                queue, replace(queue.defined, is_catching_up=False), "resume", partial(done, queue)
            )
            self._changing.add((queue.tenant, queue.name))
        yield lambda: len(outcomes) == len(existing)
        for error in filter(None, outcomes):
            raise copy.copy(error)

    def _change(
        self, identity: bytes, message: Message, asked: QueueAction, scope: Scope, account: str, digest: str
    ) -> dict[str, Any] | None:
        action, key = asked.action, (scope.tenant, check_label(asked.name, "queue"))
        if key in self._changing:
            raise _being_changed()
        named = self.durable.outbox.queues.named
        if asked.if_tag is not msgspec.UNSET and asked.if_tag != _tag(
            None if named(*key) is None else self.find(asked.name, scope)
        ):
            raise _changed_by_another(key[1])

        def respond(result: dict[str, Any], error: StoreError | None) -> None:
            self._changing.remove(key)
            fields = {"result": result, "tag": _tag(named(*key))}
            self.reply(identity, Reply(fields, error=error).frames(message.request))

        def signed(before: Definition | None, after: Definition) -> Definition:
            if action in ("put", "rotate"):
                is_new = after.secret not in (None, before and before.secret)
                after = replace(after, last_command=LastCommand(digest, time.time(), before is None, is_new))
            is_bound = after.is_bound or (action == "put" and scope.owner is not None)
            after = replace(after, is_bound=is_bound and after.sole_owner is not None, is_on_full_chosen=True)
            after = after.following(before, self.durable.outbox.queues.of_tenant(scope.tenant))
            return self.accounts.attributed(before, after, account)

        if self.durable.outbox.queues.named(*key) is None and action in ("put", "delete"):
            if action == "delete":
                return {"deleted": False}
            if scope.owner is not None:
                outbox, owner = self.durable.outbox, qualified(scope.tenant, scope.owner)
                outbox.bounds.check_owner_share(outbox.queues, owner, is_named=True)
            self._create(*key, self._settings(asked.settings, scope), partial(signed, None), respond)
        elif action == "delete":
            self._delete(self.find(asked.name, scope), digest, respond)
        else:
            queue = self.find(asked.name, scope)
            if asked.version not in (msgspec.UNSET, queue.version):  # a late answer of a replaced URL
                raise CallerError("the queue has changed", seen=asked.version, limit=queue.version)
            changed = self._redefined(queue.defined, asked, scope, account)
            self._redefine(queue, signed(queue.defined, changed), action, respond)
        self._changing.add(key)
        return None

    def _first_reply(self, asked: QueueAction, scope: Scope, digest: str) -> Reply | None:
        """Return the reply to a command that was carried out before a restart; None for a new one."""
        action, result = asked.action, self.durable.earlier_result(digest)
        if action not in ("put", "rotate"):
            tag = {"tag": _tag(None)} if action == "delete" else {}
            return None if result is None else Reply({"result": result, **tag})
        name = check_label(asked.name, "queue")
        queue = self.durable.outbox.queues.named(scope.tenant, name)
        last = None if queue is None else queue.defined.last_command
        if last is not None and last.digest == digest and abs(time.time() - last.at) <= KEPT_S:
            result = {"created": last.created_queue}
        else:
            last = None  # a later command may have replaced the secret, so it must not be shown
        if result is None:
            return None
        if queue is None or not is_visible(queue, scope) or (last is None and action == "rotate"):
            raise _changed_by_another(name)
        result = describe(self.durable, queue, time.monotonic(), True) | (result if action == "put" else {})
        if last is not None and last.created_secret:
            result["secret"] = queue.defined.secret
        return Reply({"result": result, "tag": _tag(queue)})

    def _settings(self, given: object, scope: Scope, before: Definition | None = None) -> QueueSettings:
        if scope.owner is not None and isinstance(given, dict):
            own = {"owners": [scope.owner], "owner_prefix": None, "on_full": "drop_oldest"}
            for name, value in own.items():
                if given.get(name) not in (None, value):
                    raise ForbiddenError(
                        f"an account that is bound to an owner cannot choose `{name}`",
                        limit=value,
                        remedy="Omit it, or use an account that is not bound to an owner.",
                    )
            given = given | own
        settings = read_settings(given) if before is None else changed_settings(before, given)
        for name in settings.owners or filter(None, [settings.owner_prefix]):
            qualified(scope.tenant, check_name(name, what="owner", limits=self.limits, error=CallerError))
        if settings.webhook is not None:
            self.check_webhook(settings.webhook)
        if settings.watch and (before is None or _watching(before.settings) != _watching(settings)):
            self._check_watch(settings, scope, before)
        return settings

    def _check_watch(self, settings: QueueSettings, scope: Scope, before: Definition | None) -> None:
        """Watched values enter all of a tenant's events, which can have only one `previous` for each."""
        if scope.owner is not None:
            raise ForbiddenError(
                "an account that is bound to an owner cannot choose `watch`",
                remedy="Omit it, or use an account that is not bound to an owner.",
            )
        for queue in self.durable.outbox.queues.of_tenant(scope.tenant):
            if queue.definition is None or queue.definition is before:
                continue
            watched, *source = _watching(other := queue.definition.settings)
            if (shared := set(watched) & set(settings.watched)) and source != [
                settings.key,
                settings.order_by,
            ]:
                raise CallerError(
                    f"the queue `{queue.name}` watches `{min(shared)}` under another `key` or `order_by`",
                    limit={"key": other.key, "order_by": other.order_by},
                    remedy="Use the same `key` and `order_by`, or first remove `watch` from that queue.",
                )

    def _changed_settings(
        self, before: Definition, asked: QueueAction, scope: Scope, account: str
    ) -> QueueSettings:
        settings = self._settings(asked.settings, scope, before)
        if settings.webhook is not None:
            check_kept_credentials(before, settings.webhook, asked.settings, account)
        return settings

    def _redefined(self, before: Definition, asked: QueueAction, scope: Scope, account: str) -> Definition:
        match asked.action:
            case "put":
                settings = self._changed_settings(before, asked, scope, account)
                sole_owner = before.sole_owner if settings.owners == before.settings.owners else None
                kept = replace(before, settings=settings, sole_owner=sole_owner)
                # Only a caller who states the URL vouches for it: it may be a revoked account's.
                if settings.webhook is None or gives_webhook_field(asked.settings, "url"):
                    kept = replace(kept, suspended=None)
                forgets = settings.subject != before.settings.subject
                kept = replace(kept, key_changes=before.key_changes + forgets)
                kept = kept.safe_to_clear()
                if settings.webhook is None or self.accounts.takes_over(before, kept, account):
                    kept = replace(kept, secret=None, previous_secret=None, previous_until=0.0)
                elif self.accounts.changes_hands(before, kept, account):
                    kept = replace(kept, previous_secret=None, previous_until=0.0)
                if settings.webhook is None or kept.secret or kept.suspended in (NO_SECRET, NO_URL):
                    return kept
                return replace(kept, secret=new_webhook_secret())
            case "resume" if before.is_catching_up and scope.owner is None:  # a user must not end a recovery
                return replace(before, is_catching_up=False)
            case "resume":
                _check_credentials(before, asked.name)
                return replace(before, suspended=None)
            case "suspend":
                return replace(before, suspended=str(asked.error or "suspended")[:ERROR_LENGTH_MAX])
        if before.settings.webhook is None:
            raise CallerError("the queue has no webhook, and so no secret", seen=asked.name)
        until = time.time() + PREVIOUS_SECRET_S if before.secret else 0.0
        return replace(
            before, secret=new_webhook_secret(), previous_secret=before.secret, previous_until=until
        )

    def _create(
        self,
        tenant: str,
        name: str,
        settings: QueueSettings,
        signed: Callable[[Definition], Definition],
        respond: Respond,
    ) -> None:
        def done(error: StoreError | None) -> None:
            respond({} if error else self._changed(queue, None) | {"created": True}, error)

        token = secrets.token_hex(6)
        queue = self.durable.create(
            "", name, lambda number: signed(_definition(number, tenant, token, settings)), done
        )

    def _redefine(self, queue: Queue, definition: Definition, action: str, respond: Respond) -> None:
        before = queue.defined
        self.addressing.check_change(queue, definition.settings)

        def done(error: StoreError | None) -> None:
            self.addressing.coming.pop(queue, None)
            if error is not None:
                respond({}, error)
                return
            consumed, now = self.durable.consumers.of(queue), definition.settings
            timing = attrgetter("digest_s", "digest_at", "time_zone", "webhook")
            has_new_timing = timing(now) != timing(before.settings)
            if definition.sole_owner != before.sole_owner:  # their rights must be checked again
                self.durable.consumers.fail_waiters(consumed, _being_changed())
            if action == "suspend" and definition.suspended is not None:
                consumed.failed(definition.suspended)
                extra = event("queue_suspended", tenant=queue.tenant, queue=queue.name)
                log.warning("the queue %s is suspended: %s", queue.name, definition.suspended, extra=extra)
            self.accounts.suspend_if_revoked(queue)
            if action == "resume" or has_new_timing:
                self.durable.reschedule(queue, ends_delays=True)
            self.durable.wake(queue)

        def answer() -> None:
            result = self._changed(queue, before.secret)
            respond(result | {"created": False} if action == "put" else result, None)

        self.durable.redefine(queue, definition, done, answer)
        self.addressing.coming[queue] = definition.settings

    def _changed(self, queue: Queue, known_secret: str | None) -> dict[str, Any]:
        """Return the description of a changed queue, with its secret if that is new."""
        self.accounts.suspend_if_revoked(queue)  # while the change was being stored
        self.durable.wake(queue)
        result, secret = describe(self.durable, queue, time.monotonic(), True), queue.defined.secret
        return result if secret in (None, known_secret) else result | {"secret": secret}

    def _delete(self, queue: Queue, digest: str, respond: Respond) -> None:
        self.addressing.check_change(queue, None)

        def done(error: StoreError | None) -> None:
            self.addressing.coming.pop(queue, None)
            if error is None:
                self.feed.touch(queue)
            respond({"deleted": True}, error)

        self.durable.delete(queue, done, Command(digest, {"deleted": True}))
        self.addressing.coming[queue] = None


def _check_credentials(definition: Definition, name: object) -> None:
    """Refuse to resume a restored webhook whose every request the target would reject."""
    if definition.suspended == NO_URL:
        remedy = "Put the queue again with its whole URL and its headers; that also resumes it."
        raise CallerError("the webhook was restored without the path of its URL", seen=name, remedy=remedy)
    if definition.suspended != NO_SECRET or (webhook := definition.settings.webhook) is None:
        return
    if not all(webhook.headers.values()):
        remedy = "Put the queue again with its URL and headers; that also resumes it."
        raise CallerError("the webhook was restored without its header values", seen=name, remedy=remedy)
    if definition.secret is None:
        remedy = "Rotate its secret and give the new one to the target, then resume it."
        raise CallerError("the webhook was restored without its secret", seen=name, remedy=remedy)


def is_visible(queue: Queue, scope: Scope) -> bool:
    """Return whether a queue of the scope's tenant is a named one that the scope may read."""
    if queue.definition is None or not queue.is_open:
        return False
    return scope.owner is None or queue.definition.sole_owner == scope.owner


def _definition(number: int, tenant: str, token: str, settings: QueueSettings) -> Definition:
    secret = None if settings.webhook is None else new_webhook_secret()
    sole_owner = settings.owners[0] if settings.owners and len(settings.owners) == 1 else None
    return Definition(number, tenant, token, settings, secret, sole_owner=sole_owner)


def _watching(settings: QueueSettings) -> tuple[tuple[str, ...], object, object]:
    return settings.watched, settings.key, settings.order_by


def _tag(queue: Queue | None) -> str:
    """Return a text that changes with a queue's definition; it is empty if there is no queue."""
    if queue is None or (defined := queue.definition) is None:
        return ""
    # With the secret in it, a reader cannot use the tag to test guesses of a webhook's headers.
    parts = defined.token, defined.settings, defined.secret, defined.suspension
    return hashlib.blake2b(msgspec.json.encode(parts), digest_size=12).hexdigest()


def _changed_by_another(name: str) -> PreconditionError:
    return PreconditionError("the queue was changed by another request", seen=name, remedy="Read it again.")


def _being_changed() -> BusyError:
    return BusyError("the queue is being changed", remedy="Retry.", retry_after_s=0.02)
