"""Administrative calls: status, tuning, backup, resize and stop."""

import math
import os
import time
from collections.abc import Callable, Iterable
from typing import Any, Literal

from pubsub_cluster.base.errors import ClusterError, ProtocolError, ReplyTimeoutError, error_from_dict
from pubsub_cluster.base.flags import flag
from pubsub_cluster.client.session import Session
from pubsub_cluster.protocol.messages import COUNTED_ITEMS, Message, Op

RESIZE_TIMEOUT_S = 120.0
JOB_TIMEOUT_S = 600.0
AWAY_S_MAX = 180.0
"""How long a cluster may be unresponsive while it loads a restored catalogue."""
_POLL_INTERVAL_S = 0.05
type StatsKind = Literal["subscription", "owner", "group"]


class AdminCalls:
    """Calls about the cluster itself; part of `Calls`."""

    _session: Session

    async def hello(self) -> dict[str, Any]:
        """Return the cluster's identity, limits and schema."""
        return await self._session.hello()

    async def ping(self) -> None:
        """Check that the cluster responds."""
        await self._session.ask(Op.PING, {})

    async def status(self) -> dict[str, Any]:
        """Return the cluster's state: processes, catalogue, generations, counters."""
        return _reply_fields(await self._session.ask(Op.STATUS, {}))

    async def stats(
        self, kind: StatsKind, names: Iterable[str | int] | None = None, *, top: int = COUNTED_ITEMS
    ) -> list[dict[str, Any]]:
        """Return counters of subscriptions, owners or groups since the coordinator started.

        Parameters
        ----------
        kind : {"subscription", "owner", "group"}
        names : iterable, optional
            Up to 1,000 ids, owners or multicast group numbers. Unknown ones are omitted.
        top : int
            Without `names`, return this many with the most matches, notifications or multicast records.
        """
        fields: dict[str, Any] = {"kind": kind, "top": top}
        if names is not None:
            fields["names"] = list(names)
        return list((await self._session.ask(Op.STATS, fields)).header["items"])

    async def tune_show(self) -> dict[str, Any]:
        """Return the tuner's statistics, settings and current layout."""
        return _reply_fields(await self._session.ask(Op.TUNE, {"action": "show"}))

    async def tune_now(self) -> dict[str, Any]:
        """Ask the tuner for a build now; return the ``generation`` that it will replace."""
        return _reply_fields(await self._session.ask(Op.TUNE, {"action": "now"}))

    async def tune_set(self, name: str, value: float | None) -> dict[str, Any]:
        """Change a setting at run time and persist it; return all tunable settings.

        Parameters
        ----------
        name : str
            One of the ``settings`` of `tune_show`.
        value : float or None
            None restores the default, which for tuner thresholds is derived from measured costs.

        Raises
        ------
        ProtocolError, LimitError
            Unknown name or invalid value.
        StoreError
            The setting cannot be saved; nothing is changed.
        """
        if isinstance(value, float) and not math.isfinite(value):  # JSON would say null, which is the default
            raise ProtocolError(f"`{name}` is not a finite number", seen=value, remedy="Use a finite number.")
        wanted = {"action": "set", "name": name, "value": value}
        return dict((await self._session.ask(Op.TUNE, wanted)).header["settings"])

    async def tune_freeze(self, frozen: bool = True) -> dict[str, Any]:
        """Freeze or unfreeze the tuner's choice of tables; return all tunable settings."""
        action = "freeze" if flag("frozen", frozen) else "thaw"
        return dict((await self._session.ask(Op.TUNE, {"action": action})).header["settings"])

    async def tune_import_statistics(
        self, path: str | os.PathLike[str], *, timeout_s: float = JOB_TIMEOUT_S
    ) -> dict[str, Any]:
        """Tune with the output of ``pipeline statistics``; return a summary of it.

        The statistics are copied into the data directory and trigger a rebuild. They stay in use, across
        restarts, until `tune_clear_statistics`.

        Parameters
        ----------
        path : path
            The statistics folder, on the cluster's machine.

        Raises
        ------
        StoreError
            They are missing, corrupt, or for a different version or schema; nothing is changed.
        """
        wanted = {"action": "import_statistics", "path": os.path.abspath(path)}
        return await self._job(Op.TUNE, wanted, timeout_s)

    async def tune_clear_statistics(self) -> None:
        """Discard imported statistics and tune from sampled events again."""
        await self._session.ask(Op.TUNE, {"action": "clear_statistics"})

    async def backup(
        self,
        path: str | os.PathLike[str],
        *,
        credentials: bool = True,
        timeout_s: float = JOB_TIMEOUT_S,
        full: bool = True,
        on_progress: Callable[[dict[str, Any]], None] | None = None,
    ) -> dict[str, Any]:
        """Write all stored data to a directory on the cluster's machine, on which a cluster can start.

        Only its owner can read it. The summary counts ``subscriptions``, ``queues`` and ``accounts``, and
        lists what is ``not_included``. That of a full backup adds the ``directory`` and ``warnings``.

        Parameters
        ----------
        credentials : bool
            False leaves out accounts and the secrets of webhooks. It needs ``full=False``.
        full : bool
            False writes a file for `restore` instead. It has the subscriptions, queue definitions, accounts
            and quotas, but no waiting notifications, alert state or settings.
        on_progress : callable, optional
            Called during a full backup with a dict of ``stage``, ``done_bytes`` and ``total_bytes``.

        Raises
        ------
        StoreError
            The backup cannot be written, or the stored data is damaged. A previous one is unchanged.
        ProtocolError
            ``credentials=False`` was given without ``full=False``.
        ReplyTimeoutError
            The backup is still running.
        """
        fields = {
            "path": os.path.abspath(path),
            "credentials": flag("credentials", credentials),
            "full": full,
        }
        return await self._job(Op.BACKUP, fields, timeout_s, on_progress)

    async def restore(
        self, path: str | os.PathLike[str], *, timeout_s: float = JOB_TIMEOUT_S
    ) -> dict[str, Any]:
        """Replace all subscriptions with those of a backup with ``full=False``, and add its missing queues.

        Existing queues are kept. Accounts are taken only if the cluster has never had any. The cluster
        restarts; clients wait for it and resend their requests.

        The summary counts ``subscriptions``, ``queues_added``, ``queues_kept``, ``queues_suspended`` and
        ``accounts``, and lists what is ``not_included``. Its ``warnings`` say what you still have to do.

        Raises
        ------
        StoreError, StartError
            The backup is corrupt or incompatible; nothing is changed.
        ReplyTimeoutError
            The restore is still running, or the cluster has not responded for three minutes.
        ClusterError
            Another restart interrupted the restore, which may or may not have completed.
        """
        return await self._job(Op.RESTORE, {"path": os.path.abspath(path)}, timeout_s)

    async def verify(self, sample: int | None = None, *, timeout_s: float = JOB_TIMEOUT_S) -> dict[str, Any]:
        """Check that the store, the catalogue and the layout agree; return the counts.

        Parameters
        ----------
        sample : int, optional
            Subscriptions that are compared one by one.
        """
        return await self._job(Op.VERIFY, {} if sample is None else {"sample": sample}, timeout_s)

    async def scrub(self, *, timeout_s: float = JOB_TIMEOUT_S) -> dict[str, Any]:
        """Rewrite the data directory's files without what `erase_owner` has removed; return ``seconds``.

        The cluster serves meanwhile.
        """
        return {"seconds": (await self._job(Op.SCRUB, {}, timeout_s))["seconds"]}

    async def _job(
        self,
        op: Op,
        fields: dict[str, Any],
        timeout_s: float,
        on_progress: Callable[[dict[str, Any]], None] | None = None,
    ) -> dict[str, Any]:
        deadline_s = time.monotonic() + timeout_s
        number = (await self._session.ask(op, fields)).header["job"]
        answered_s = time.monotonic()
        while True:
            try:
                found = _reply_fields(await self._session.ask(Op.JOB, {"job": number}))
            except ReplyTimeoutError:
                now_s = time.monotonic()
                if op is not Op.RESTORE or now_s > min(deadline_s, answered_s + AWAY_S_MAX):
                    raise
                continue
            except ProtocolError as error:
                raise _job_lost_error(op) from error
            answered_s = time.monotonic()
            if found["state"] == "failed":
                raise error_from_dict(found["error"])
            if found["state"] == "done":
                return {**found["answer"], "seconds": found["seconds"]}
            if on_progress is not None and "progress" in found:
                on_progress(found["progress"])
            if time.monotonic() > deadline_s:
                raise ReplyTimeoutError(
                    f"the {op.value} is not done yet",
                    limit=f"{timeout_s} s",
                    remedy="It is still running; `pubsub-cluster status` shows what the maintenance process "
                    "is doing.",
                )
            await self._session.pause(_POLL_INTERVAL_S)

    async def resize(
        self,
        shards: int | None = None,
        replicas: int | None = None,
        *,
        wait: bool = True,
        timeout_s: float = RESIZE_TIMEOUT_S,
        on_look: Callable[[dict[str, Any]], None] | None = None,
    ) -> dict[str, Any]:
        """Change the number of workers without stopping the cluster; return its status.

        Parameters
        ----------
        shards, replicas : int, optional
            Unchanged by default.
        wait : bool
            Wait until the new workers are serving and the surplus ones have exited.
        timeout_s : float
            Maximum wait. The resize continues after a timeout.
        on_look : callable, optional
            Called with each polled status.

        Raises
        ------
        LimitError, SegmentError
            Too many workers or too little shared memory; nothing is changed.
        ReplyTimeoutError
            The new workers are not ready yet.
        ClusterError
            Another resize superseded this one.
        """
        now = await self.status()  # a named tenant's has no sizes, and its request is refused below
        wanted = {
            "shards": now.get("shards") if shards is None else shards,
            "replicas": now.get("replicas") if replicas is None else replicas,
        }
        deadline_s = time.monotonic() + timeout_s
        await self._session.ask(Op.RESIZE, wanted)
        while True:
            now = await self.status()
            is_over = (
                now["resizing"] is None and not now["leaving"] and all(w["ready"] for w in now["workers"])
            )
            goal = now["resizing"] or now
            if wait and wanted != {name: goal[name] for name in wanted}:
                raise ClusterError(
                    "another resize superseded this one",
                    seen=f"{goal['shards']} x {goal['replicas']} (shards x replicas)",
                    limit=f"{wanted['shards']} x {wanted['replicas']}",
                    remedy="Resize again, if the other size is not what you want.",
                )
            if is_over or not wait:
                return now
            if on_look is not None:
                on_look(now)
            if time.monotonic() > deadline_s:
                raise ReplyTimeoutError(
                    "the new workers are not ready yet",
                    seen=f"{sum(bool(w['ready']) for w in now['workers'])} of {len(now['workers'])} workers",
                    limit=f"{timeout_s:g} s",
                    remedy="The resize continues; `status` shows when it has finished.",
                )
            await self._session.pause(_POLL_INTERVAL_S)

    async def stop_cluster(self) -> None:
        """Ask the cluster to finish accepted work and stop. Does not wait for it to exit."""
        await self._session.ask(Op.STOP, {})


def _job_lost_error(op: Op) -> ClusterError:
    return ClusterError(
        f"the cluster was restarted during the {op.value}, which may or may not have completed",
        remedy="Check the subscriptions with `list` or `status`. It is safe to restore again."
        if op is Op.RESTORE
        else "Try again.",
    )


def _reply_fields(message: Message) -> dict[str, Any]:
    return {name: value for name, value in message.header.items() if name not in ("op", "request", "ok")}
