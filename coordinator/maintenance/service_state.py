"""The part of a backup that is not subscriptions: queue definitions, accounts and quotas.

It is one column of the file. Releases that do not know the column ignore it, so they can still restore the
subscriptions. Definitions and accounts keep the encoding in which the data directory stores them.
"""

import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from msgspec.structs import replace

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.coordinator.access.account_file import (
    Account,
    read_accounts,
    read_server_key,
    write_accounts,
    write_server_key,
)
from pubsub_cluster.coordinator.queues.backlog.queues import NO_SECRET, NO_URL, Definition
from pubsub_cluster.coordinator.queues.backlog.stored import StoredQueue
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store.outbox_store import AddQueue, OutboxStore, check_outbox
from pubsub_cluster.coordinator.storage.sqlite_checks import read_state
from pubsub_cluster.protocol.queues import Webhook
from pubsub_cluster.storage.packed_file import PackedFile, PackedWriter
from pubsub_cluster.system.fault_points import fault_point

COLUMN = "service"
NOT_ALLOWED = "restored with an address that `webhook_allow` does not permit here"
OTHER_ACCOUNT = "restored, but the account that chose its URL is missing or has changed"
DELETED = "restored, but it may have been deleted on purpose after the backup"
StoredQueues = list[tuple[StoredQueue, Definition | None]]


class ServiceState(msgspec.Struct, frozen=True):
    """What a backup has besides its subscriptions.

    Attributes
    ----------
    queues : list of (str, Definition)
        The named queues of all tenants, each after its name.
    accounts : dict of str to Account
        Without temporary tokens.
    server_key : bytes or None
    has_credentials : bool
        If not, it has no accounts, key, webhook secrets, paths of webhook URLs or values of webhook headers.
    needs_accounts : bool
        The cluster had accounts.
    receiver_count : int
        Durable receivers, which are not included.
    """

    queues: list[tuple[str, Definition]]
    accounts: dict[str, Account]
    quotas: dict[str, dict[str, int]]
    server_key: bytes | None
    has_credentials: bool
    needs_accounts: bool
    receiver_count: int
    was_site_revoked: bool = False

    def __repr__(self) -> str:
        return "ServiceState()"  # it has secrets


# ---- writing and reading -----------------------------------------------------------------------


def collect(data_dir: Path, with_credentials: bool) -> ServiceState:
    """Read the state from the files of a running cluster; raise `StoreError` if one is damaged."""
    stored, found = read_accounts(data_dir), _stored_queues(data_dir)
    key = read_server_key(data_dir, stored)
    queues = [(row.name, replace(one, is_catching_up=False)) for row, one in found if one is not None]
    accounts = {name: one for name, one in stored.accounts.items() if one.expires_at is None}
    receiver_count = len(found) - len(queues)
    state = ServiceState(
        queues, accounts, stored.quotas, key, True, key is not None, receiver_count, stored.was_site_revoked
    )
    if with_credentials:
        return state
    queues = [(name, _without_credentials(definition)) for name, definition in queues]
    return replace(state, queues=queues, accounts={}, server_key=None, has_credentials=False)


def _stored_queues(data_dir: Path) -> StoredQueues:
    if not (file := check_outbox(data_dir, "full")).path.exists():
        return []
    with file.peeking() as connection:
        connection.execute("BEGIN")  # the counts and the rows must be of one moment
        return outbox_format.read_queues(connection, read_state(connection, outbox_format.OutboxState))


def _without_credentials(definition: Definition) -> Definition:
    if (webhook := definition.settings.webhook) is None:
        return definition
    if webhook.url != webhook.origin:
        definition = replace(definition, suspended=NO_URL)
    # The host and the headers' names stay, so that the operator can see what to set again.
    webhook = replace(webhook, url=webhook.origin, headers=dict.fromkeys(webhook.headers, ""))
    settings = replace(definition.settings, webhook=webhook)
    return replace(definition, settings=settings, secret=None, previous_secret=None, previous_until=0.0)


def write_state(file: PackedWriter, state: ServiceState) -> None:
    """Append the state to a backup."""
    stored = msgspec.to_builtins(state, builtin_types=(bytes,))
    file.add(COLUMN, np.frombuffer(outbox_format.encode(stored), np.uint8))


def state_in(file: PackedFile) -> ServiceState | None:
    """Return a backup's state; None for a saved engine or an earlier release's. Raises `StoreError`."""
    if COLUMN not in file.names():
        return None
    try:
        state = msgspec.msgpack.decode(file.column(COLUMN).tobytes(), type=ServiceState)
    except msgspec.DecodeError as error:  # its checksum is right, so it is not damaged
        raise StoreError(
            "the backup has queues or accounts in an unknown format",
            seen=f"{error} ({file.path})",
            remedy="Nothing was changed. Restore it with the version of pubsub-cluster that wrote it.",
        ) from None
    return replace(state, queues=[(name, definition.migrated()) for name, definition in state.queues])


def summary(state: ServiceState) -> dict[str, Any]:
    """Return the part of a backup's answer that describes the state."""
    return {"queues": len(state.queues), "accounts": len(state.accounts), "not_included": _left_out(state)}


def _left_out(state: ServiceState | None) -> list[str]:
    always = ["waiting notifications and dead letters", "retained events", "tuning settings and statistics"]
    if state is None:
        return ["queues, webhook secrets, accounts and quotas", "durable receivers", *always]
    credentials = [] if state.has_credentials else ["accounts, webhook secrets, URL paths and header values"]
    receivers = [f"durable receivers ({state.receiver_count:,})"] if state.receiver_count else []
    return [*credentials, *receivers, *always, "alert state"]


# ---- restoring ---------------------------------------------------------------------------------


def check_room(state: ServiceState, data_dir: Path, queues_max: int) -> None:
    """Raise `StoreError` if the cluster would have too many queues with those that it lacks."""
    existing = _stored_queues(data_dir)
    added = len(_missing(state, existing))
    count = added + sum(definition is not None for _, definition in existing)
    if added and count > queues_max:
        raise StoreError(
            "the cluster would have too many queues with those of the backup",
            seen=count,
            limit=queues_max,
            remedy="Nothing was changed. Raise queues_max, or remove queues with "
            "`pubsub-cluster queue delete`.",
        )


def _missing(state: ServiceState, existing: StoredQueues) -> list[tuple[str, Definition]]:
    names = {(definition.tenant, row.name) for row, definition in existing if definition is not None}
    return [(name, definition) for name, definition in state.queues if (definition.tenant, name) not in names]


@fault_point("restore.service")
def install(
    state: ServiceState | None,
    data_dir: Path,
    outbox: OutboxStore,
    check_webhook: Callable[[Webhook], None],
    reuses_handles: bool = False,
) -> dict[str, Any]:
    """Add what a starting cluster lacks, and return the part of a restore's answer that describes it.

    It can be repeated after a crash at any point. Raises `StoreError`.
    """
    warnings: list[str] = []
    added, account_count = [], 0
    _mark_foreign_pairs(None if reuses_handles else state, outbox)
    if state is not None:
        account_count = _install_accounts(state, data_dir, warnings)
        # An account of the same name may be someone else's, and the queue's own may have been revoked.
        here = read_accounts(data_dir).accounts
        unchanged = {name for name, account in state.accounts.items() if here.get(name) == account}
        missing = enumerate(_missing(state, outbox.queues()), outbox.state.last_receiver + 1)
        # Deletions leave no names behind, and a restore changes numbers and tokens, so any deletion counts.
        has_deleted = outbox.state.last_receiver > outbox.state.receiver_count
        for number, (name, definition) in missing:
            renewed = _renewed(definition, number, unchanged, check_webhook)
            if has_deleted and renewed.settings.webhook is not None:
                renewed = replace(renewed, suspended=renewed.suspended or DELETED)
            added.append(AddQueue(StoredQueue.new(number, "", name, outbox.first_sequence), renewed))
        outbox.add_queues(added)
    reasons = [one.definition.suspended for one in added if one.definition and one.definition.suspended]
    remedies = {
        NO_SECRET: "have no secret. For each, run `queue rotate-secret` and give the target the new secret; "
        "then run `queue put` with its URL and headers, or `queue resume` if it has no headers",
        NO_URL: "lack the path of their URL. For each, run `queue put` with the whole URL and its headers, "
        "and give the target the new secret",
        OTHER_ACCOUNT: "were set up by an account that is missing or has changed. Check each URL, then run "
        "`queue resume` or `queue delete`",
        NOT_ALLOWED: "have an address that is not allowed here. Restart with --webhook-allow, then run "
        "`queue resume`",
        DELETED: "may have been deleted on purpose after the backup. Find them with `queue list`, then run "
        "`queue resume` or `queue delete`",
    }
    warnings += [
        f"Webhooks are suspended ({reasons.count(reason):,}) because they {remedy}."
        for reason, remedy in remedies.items()
        if reason in reasons
    ]
    if filtering := sum(one.definition is not None and one.definition.settings.filters for one in added):
        warnings.append(
            f"Queues with a key or a cooldown ({filtering:,}) do not know what they have told before, so "
            "each key that matches is reported once more."
        )
    if new := sum(bool(one.definition and one.definition.settings.notify_new) for one in added):
        warnings.append(
            f"Queues with `notify_new` ({new:,}) take every key for new. If you publish old events again, "
            "discard the notifications that follow."
        )
    if silent := sum(bool(one.definition and one.definition.settings.silence_s) for one in added):
        warnings.append(
            f"Queues with `silence_s` ({silent:,}) watch a key only from its next match, so look for "
            "devices that are silent already."
        )
    return {
        "queues_added": len(added),
        "queues_kept": 0 if state is None else len(state.queues) - len(added),
        "queues_suspended": len(reasons),
        "accounts": account_count,
        "not_included": _left_out(state),
        "warnings": warnings,
    }


def _mark_foreign_pairs(state: ServiceState | None, outbox: OutboxStore) -> None:
    """Tell keyed queues that handles have changed, unless a queue shows that the backup was taken here."""
    present = [definition for _, definition in outbox.queues() if definition is not None]
    if state is None or {one.token for one in present}.isdisjoint(one.token for _, one in state.queues):
        keyed = [one for one in present if one.settings.key is not None]
        outbox.add_queues([replace(one, has_foreign_pairs=True).safe_to_clear() for one in keyed])


def _install_accounts(state: ServiceState, data_dir: Path, warnings: list[str]) -> int:
    """Add the quotas of tenants that have none, and the accounts if the cluster has never had any."""
    stored = read_accounts(data_dir)
    key, quotas = read_server_key(data_dir, stored), state.quotas | stored.quotas
    was_site_revoked = stored.was_site_revoked or state.was_site_revoked
    # `requires_keys` outlasts the last account, so a restore cannot undo a revocation.
    if state.server_key is not None and not stored.requires_keys:
        write_server_key(data_dir, state.server_key)  # first: the accounts cannot be read without it
        write_accounts(data_dir, stored.accounts | state.accounts, quotas, state.server_key, was_site_revoked)
        return len(state.accounts)
    if (quotas, was_site_revoked) != (stored.quotas, stored.was_site_revoked):
        write_accounts(data_dir, stored.accounts, quotas, key, was_site_revoked)
    if skipped := sum(stored.accounts.get(name) != one for name, one in state.accounts.items()):
        warnings.append(
            f"Accounts of the backup that are missing or different here ({skipped:,}) were not restored, "
            "because this cluster has had accounts of its own. Add those you need with `account add`."
        )
    if state.needs_accounts and key is None:
        warnings.append(
            "The cluster of the backup had accounts, and this one has none. Add them with `account add`, or "
            "restore a backup with credentials."
        )
    return 0


def _renewed(
    definition: Definition, number: int, accounts: set[str], check_webhook: Callable[[Webhook], None]
) -> Definition:
    """Return the definition of a new queue that takes the place of one in a backup."""
    # Its sequences begin again, so it needs another token to keep receipts and webhook ids distinct.
    definition = replace(
        definition,
        number=number,
        token=secrets.token_hex(6),
        last_command=None,
        moved_through=0,
        has_foreign_pairs=False,
    )
    if (webhook := definition.settings.webhook) is None:
        return definition
    # The target would reject every request until the notifications were dead letters, so they wait instead.
    if definition.suspended == NO_URL:
        return definition
    if definition.secret is None:
        return replace(definition, suspended=NO_SECRET)
    if definition.url_account and definition.url_account not in accounts:
        return replace(definition, suspended=definition.suspended or OTHER_ACCOUNT)
    try:
        check_webhook(webhook)
    except CallerError:
        return replace(definition, suspended=definition.suspended or NOT_ALLOWED)
    return definition
