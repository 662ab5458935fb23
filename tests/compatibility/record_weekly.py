"""Records what 0.7.0 added: a weekly digest."""

from pathlib import Path

from tests.compatibility import record_recovery
from tests.compatibility.record_queues import TEN_YEARS_S, WAIT_S_MAX, start

STORED = ["weekly", "weekly.full", "weekly.backup"]
EARLIER = (*record_recovery.EARLIER, "0.6.0")
VERSIONS = [one for one in record_recovery.VERSIONS if one not in EARLIER]

KEYED = {"key": "id", "key_ttl_s": TEN_YEARS_S}
WEEKLY = KEYED | {"digest_at": "Mon 08:00", "time_zone": "Europe/Berlin"}


def record_weekly() -> None:
    """Leave three listings that wait for the next digest."""
    here = Path.cwd()
    with start(here / "weekly") as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.subscribe("price < 10", id="cheap", owner="ann")
        client.queue_put("mail", **WEEKLY)
        client.publish([{"id": id, "price": 5} for id in ("kept", "cheaper", "sold")])
        client.backup(here / "weekly.backup", full=False)
        client.backup(here / "weekly.full", full=True)
