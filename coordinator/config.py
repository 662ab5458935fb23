"""Cluster start-up settings and their validation."""

import math
import os
import re
from annotationlib import get_annotations
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from pubsub_cluster.base.errors import PubSubError, StartError
from pubsub_cluster.base.flags import flag
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.schema.declarations import nearest
from pubsub_cluster.protocol.queues import BACKLOG_DEFAULT
from pubsub_cluster.protocol.webhook_policy import AddressPolicy
from pubsub_cluster.system.cpus import usable_cpu_count
from pubsub_cluster.system.entry_points import engine_plugin
from pubsub_cluster.system.memory_limit import usable_memory_bytes
from pubsub_cluster.workers.messages import BATCH_DEADLINE_S

TASKS_PER_WORKER_MAX = 2
WORKERS_MAX = 256
PORT_MAX = 65_535
DEFAULT_WORKERS_MAX = 8  # the coordinator's one thread rarely keeps more busy
# A worker takes about a quarter of this. The rest is for the subscriptions, index builds and routing.
MEMORY_PER_DEFAULT_WORKER_BYTES = 512 << 20
EVENTS_PER_BATCH_CEILING = 1 << 20  # the shard merge packs (event, handle) into 64 bits
MINIMUMS: dict[str, float] = {
    "slab_chunks": 2,
    "result_slot_bytes": 4_096,
    "retune_interval_s": 0.0,
    "task_timeout_s": 0.1,
    "batch_deadline_s": 0.1,
    "worker_silence_s": 2.0,  # idle workers send a heartbeat every second
    "partitions": 1,
    "self_check_rows": 0,
    "retained_events_max": 1,
    "retained_bytes_max": 1,
    "retained_age_s": 0.0,
    "snapshot_after": 1,
    "broadcast_ring_bytes": 1 << 16,
    "durable_receivers_max": 0,
    "queues_max": 0,
    "remembered_max": 0,
    "routing_bytes_max": 0,
}
MAXIMUMS: dict[str, float] = {"self_check_rows": 10_000}  # checks delay the tuner's other work
DURABILITIES = ("full", "normal")


LAYOUT_ENGINE = "layout"
ENGINE_SUBSCRIPTIONS_MAX = 100_000


@dataclass(frozen=True)
class ClusterConfig:
    """Settings of one cluster.

    Attributes
    ----------
    data_dir : Path
        Directory for stored data, sockets and the lock file. It must be owned by the user, with mode 0700.
    shards, replicas : int
        The cluster runs ``shards * replicas`` workers. Replicas match different batches in parallel, which
        raises throughput. Shards split the subscriptions, which can shorten the wait for a costly batch.
    pin : bool
        Pin each worker to its own CPU. Workers are not pinned under a CPU quota, or when this and other
        clusters have taken all CPUs.
    durability : str
        With ``full``, acknowledged changes survive a power loss. With ``normal``, they survive process
        crashes only.
    limits : Limits
    schema : Schema
        Attribute declarations. Undeclared attributes are allowed unless the schema is closed.
    slab_chunks : int
        Maximum number of batches in flight. This default and those of `result_slot_bytes` and
        `broadcast_ring_bytes` shrink to fit a small ``/dev/shm``.
    result_slot_bytes : int
        Size in bytes of each buffer in which a worker returns matches. Larger results are paged.
    retune_interval_s : float
        Minimum number of seconds between index rebuilds triggered only by new event statistics.
    batch_deadline_s : float
        CPU seconds per shard after which a batch with slow patterns is refused.
    task_timeout_s : float
        Seconds without a response after which a busy worker is restarted.
    worker_silence_s : float
        Seconds after which a frozen child process of any kind is replaced. An idle worker that runs but sends
        no heartbeat is replaced after the larger of this value and `task_timeout_s`.
    self_check_rows : int
        Number of subscriptions against which a live event is rechecked by brute force; 0 disables the check.
        It runs at low priority, at most once a second, and uses about 1 % of a CPU per 250 subscriptions.
        Mismatches are logged and shown by ``status``.
    retained_events_max, retained_bytes_max : int
        Limits on the number and total bytes of events retained in memory for new subscriptions
        (``valid_until``). The oldest events are dropped first.
    retained_age_s : float
        Maximum number of seconds to retain an event, regardless of its ``valid_until``.
    snapshot_after : int
        Number of subscription changes after which a snapshot is written, once changes pause. Under continuous
        changes the threshold is at least ten times higher. Lower values shorten restarts.
    durable_receivers_max : int
        Maximum number of durable receivers across all owners.
    durable_notifications_max, durable_bytes_max : int
        Limits on the number and total bytes of notifications stored per durable receiver. A full receiver
        refuses publications, unless an account with ``--owner`` has used it: then it drops its oldest.
    durable_all_bytes_max : int
        Maximum bytes stored on disk for all queues and durable receivers. At this limit, publications are
        refused. Only those that are set to drop their oldest notifications do that instead.
    queues_max : int
        Maximum number of queues across all tenants.
    remembered_max : int
        Alerts (a key and a subscription) that all queues remember. Beyond it they repeat notifications.
    routing_bytes_max : int
        Memory in bytes for routing large batches to queues. A batch that needs more is refused.
        0 means half of the host's memory, or of the container's limit.
    broadcast_ring_bytes : int
        Size in bytes of the shared-memory ring for multicast. A listener that falls further behind than this
        loses notifications.
    injected_clock : bool
        Take the time of a batch from its ``at`` field (tests and replays only).
    partitions : int
        Number of index partitions to distribute among the shards.
    listen : str or None
        Additional client endpoint, ``tcp://host:port``. Its clients need an account's key, so the start is
        refused unless the cluster has had an account or gets `site_credentials`. With `injected_clock`, it
        starts without one, and serves only the tenants of tests.
    site_credentials : str or None
        File with a site's credentials. If it is missing or outdated, the start gives the account ``site`` new
        ones and writes them there, before the TCP port opens. A revoked account gets none.
    http : str or None
        Address of the HTTP API and web console, ``host:port``. Port 0 picks a free one.
    http_cert, http_key : str or None
        PEM files with the certificate chain and private key for HTTPS. The key may be in the first file.
    cors_allow : sequence of str
        Origins, such as ``https://app.example.com``, whose pages may call the HTTP API; ``*`` allows all.
    webhook_allow : sequence of str
        Networks, addresses and host names that webhooks may reach besides public addresses.
    engine : str
        Matching engine: `layout`, or the name of an algorithm from the papers, for comparisons. Those hold at
        most 100,000 subscriptions, may support only part of the language, and do not support tuning or
        `restore`.
    layout : Path or None
        Layout folder, written by ``pipeline build``, from which to initialise an empty data directory.
    suspend_queues : bool or None
        Suspend all existing queues, with their timers, until ``queue resume``. By default, only the first
        start on a backup does so. If it is true, each start does; if it is false, none.
    """

    data_dir: Path
    shards: int = 1
    replicas: int = 1
    pin: bool = True
    durability: str = "full"
    limits: Limits = DEFAULT_LIMITS
    schema: Schema = field(default=EMPTY_SCHEMA)
    slab_chunks: int = 8
    result_slot_bytes: int = 4 << 20
    retune_interval_s: float = 30.0
    task_timeout_s: float = 60.0
    worker_silence_s: float = 10.0
    self_check_rows: int = 250
    retained_events_max: int = 1_000_000
    retained_bytes_max: int = 256 << 20
    retained_age_s: float = 86_400.0
    snapshot_after: int = 10_000
    durable_receivers_max: int = 1_000
    durable_notifications_max: int = BACKLOG_DEFAULT
    durable_bytes_max: int = 4 << 30
    durable_all_bytes_max: int = 4 << 30
    broadcast_ring_bytes: int = 16 << 20
    injected_clock: bool = False
    partitions: int = 64
    listen: str | None = None
    engine: str = LAYOUT_ENGINE
    layout: Path | None = None
    batch_deadline_s: float = BATCH_DEADLINE_S
    http: str | None = None
    http_cert: str | None = None
    http_key: str | None = None
    queues_max: int = 100_000
    webhook_allow: Sequence[str] = ()
    cors_allow: Sequence[str] = ()
    remembered_max: int = 2_000_000_000
    routing_bytes_max: int = 0
    suspend_queues: bool | None = None
    site_credentials: str | None = None

    def __post_init__(self) -> None:
        for name, kind in get_annotations(ClusterConfig).items():
            given = getattr(self, name)
            if kind is bool or (kind == bool | None and given not in (None, "")):
                object.__setattr__(self, name, flag(name, given))
            elif kind == bool | None:  # an empty environment variable has chosen nothing
                object.__setattr__(self, name, None)
        if self.shards < 1 or self.replicas < 1 or self.shards * self.replicas > WORKERS_MAX:
            raise StartError(
                "shards and replicas must be at least 1 and their product within the limit",
                seen=f"shards={self.shards} replicas={self.replicas}",
                limit=f"{WORKERS_MAX} workers",
                remedy="Set --shards and --workers accordingly.",
            )
        if self.durability not in DURABILITIES:
            raise StartError("unknown durability", seen=self.durability, limit=list(DURABILITIES))
        if self.listen is not None:
            _check_listen(self.listen)
        if self.site_credentials is not None:
            object.__setattr__(self, "site_credentials", os.path.expanduser(self.site_credentials))
        if self.http is not None:
            http_address(self.http)
        if (self.http_key and not self.http_cert) or (self.http_cert and self.http is None):
            raise StartError("incomplete HTTPS settings", remedy="Give --http, --http-cert and --http-key.")
        self._check_engine()
        self._check_webhook_allow()
        self._check_cors_allow()
        for name in MINIMUMS:
            check_bounds(name, getattr(self, name))
        if self.limits.events_per_batch_max > EVENTS_PER_BATCH_CEILING:
            raise StartError(
                "the setting `limits.events_per_batch_max` is too large",
                seen=self.limits.events_per_batch_max,
                limit=EVENTS_PER_BATCH_CEILING,
            )
        for name in Limits.__dataclass_fields__:
            check_bounds(f"limits.{name}", getattr(self.limits, name))

    def _check_engine(self) -> None:
        if self.engine == LAYOUT_ENGINE:
            return
        matchers = engine_plugin().MATCHERS
        if self.engine not in matchers:
            raise StartError(
                "unknown engine",
                seen=self.engine,
                limit=[LAYOUT_ENGINE, *matchers],
                remedy=nearest(str(self.engine), [LAYOUT_ENGINE, *matchers]),
            )
        if self.layout is not None:
            raise StartError(
                "a layout folder requires the `layout` engine",
                seen=self.engine,
                remedy="Omit either --engine or --layout.",
            )

    def _check_webhook_allow(self) -> None:
        if not isinstance(self.webhook_allow, list | tuple):
            raise StartError(
                "the setting `webhook_allow` is not a list",
                seen=self.webhook_allow,
                remedy='For example: ["10.0.0.0/8", "hooks.internal"].',
            )
        AddressPolicy(self.webhook_allow)
        object.__setattr__(self, "webhook_allow", tuple(self.webhook_allow))  # JSON and TOML give a list

    def _check_cors_allow(self) -> None:
        if not isinstance(self.cors_allow, list | tuple):
            raise StartError(
                "the setting `cors_allow` is not a list",
                seen=self.cors_allow,
                remedy='For example: ["https://app.example.com"].',
            )
        object.__setattr__(self, "cors_allow", tuple(map(_origin, self.cors_allow)))

    @property
    def workers(self) -> int:
        """Number of worker processes."""
        return self.shards * self.replicas

    def to_json(self) -> dict[str, Any]:
        """Return the settings as a JSON-serialisable dictionary; the inverse of `from_json`."""
        body = {name: getattr(self, name) for name in self.__dataclass_fields__}
        body["data_dir"] = str(self.data_dir)
        body["layout"] = None if self.layout is None else str(self.layout)
        body["limits"] = asdict(self.limits)
        body["schema"] = self.schema.to_json()
        return body

    @classmethod
    def from_json(cls, body: dict[str, Any]) -> ClusterConfig:
        """Rebuild settings from `to_json`."""
        fields = dict(body)
        fields["data_dir"] = Path(fields["data_dir"])
        if fields.get("layout") is not None:
            fields["layout"] = Path(fields["layout"])
        fields["limits"] = Limits(**fields.get("limits", {}))
        if "schema" in fields:
            fields["schema"] = Schema.from_json(fields["schema"])
        return cls(**fields)


def check_bounds(name: str, value: float, kind: type[PubSubError] = StartError) -> None:
    """Raise `kind` if a setting is out of range."""
    least, most = MINIMUMS.get(name, 1), MAXIMUMS.get(name)
    if isinstance(value, float) and not math.isfinite(value):  # JSON could not pass it to the coordinator
        raise kind(f"the setting `{name}` must be finite", seen=str(value))
    if value < least:
        raise kind(f"the setting `{name}` is too small", seen=value, limit=f"at least {least:g}")
    if most is not None and value > most:
        raise kind(f"the setting `{name}` is too large", seen=value, limit=f"at most {most:g}")


def http_address(address: str) -> tuple[str, int]:
    """Return the host and port of the setting `http`; a port alone means loopback."""
    found = re.fullmatch(r"(?:http://)?(?:([\w.-]*|\[[\w:.%]+\]):)?(\d{1,5})/?", str(address), re.ASCII)
    if found is None or int(found[2]) > PORT_MAX:
        raise StartError("invalid HTTP address", seen=address, limit="HOST:PORT, such as 127.0.0.1:8080")
    return (found[1] or "127.0.0.1").strip("[]"), int(found[2])


def _origin(entry: object) -> str:
    """Return an entry of `cors_allow` as a browser would send it in ``Origin``."""
    if entry == "*":
        return "*"
    pattern = r"([a-z][a-z\d+.-]*)://([\w.-]+|\[[\da-f:]+\])(?::(\d{1,5}))?/?"
    found = re.fullmatch(pattern, str(entry).lower(), re.ASCII)
    if found is None or int(found[3] or 0) > PORT_MAX:
        raise StartError(
            "invalid origin in `cors_allow`",
            seen=entry,
            limit="SCHEME://HOST[:PORT], such as https://app.example.com, or * alone",
            remedy="List each origin in ASCII, without a path or wildcard.",
        )
    scheme, host, port = found.groups()
    if port is None or (scheme, int(port)) in (("http", 80), ("https", 443)):
        return f"{scheme}://{host}"
    return f"{scheme}://{host}:{int(port)}"


def _check_listen(endpoint: str) -> None:
    found = re.fullmatch(r"tcp://.+:(\d+)", endpoint, re.ASCII)
    if found is None or int(found[1]) > PORT_MAX:
        raise StartError("unsupported listen endpoint", seen=endpoint, limit="tcp://host:port")


def default_worker_count() -> int:
    """Return how many matching processes suit the CPUs and the memory that this process may use."""
    by_memory = usable_memory_bytes() // MEMORY_PER_DEFAULT_WORKER_BYTES
    return max(1, min(usable_cpu_count(), by_memory, DEFAULT_WORKERS_MAX))


def shards_and_replicas(workers: int | None, shards: int | None, replicas: int | None) -> tuple[int, int]:
    """Complete the two numbers from what was given; ``workers = shards * replicas``.

    Without `shards` and `replicas`, the workers are replicas: every further shard adds work to each batch.

    Raises
    ------
    StartError
        The numbers contradict each other.
    """
    if shards is None and replicas is None:
        return 1, default_worker_count() if workers is None else workers
    if workers is None:
        return shards or 1, replicas or 1
    known = (shards or 1) * (replicas or 1)
    if known < 1 or workers < known or workers % known or (shards and replicas and workers != known):
        raise StartError(
            "the number of workers is not shards times replicas",
            seen=f"workers={workers} shards={shards} replicas={replicas}",
            limit="workers = shards * replicas",
            remedy="Specify only two of the three, or make them consistent.",
        )
    return (shards, workers // shards) if shards else (workers // known, known)
