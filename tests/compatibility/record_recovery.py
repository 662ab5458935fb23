"""Records what 0.6.0 added: a recovered cluster with suspended queues, `outage_s`, and numbers as text."""

from pathlib import Path

from pubsub_cluster import Client, Engine
from tests.compatibility import record_applications
from tests.compatibility.record_queues import TEN_YEARS_S, WAIT_S_MAX, start

STORED = ["recovered", "recovered.full", "recovered.engine"]
EARLIER = (*record_applications.EARLIER, "0.5.0")
VERSIONS = [one for one in record_applications.VERSIONS if one not in EARLIER]

NEAR = "EXISTS NUMBER(price) AND POINT(NUMBER(lat), NUMBER(lon)) WITHIN 5 km OF (52.5, 13.4)"
OFFER = {"id": 1, "price": "9.5", "lat": "52.51", "lon": "13.41"}
FLEET = {"key": "pump", "silence_s": TEN_YEARS_S, "outage_s": TEN_YEARS_S // 2, "key_ttl_s": TEN_YEARS_S}
QUEUES = {"mail": {"owners": ["ann"]}, "fleet": FLEET | {"owners": ["watch"]}}


def _subscribe_near(client: Client | Engine) -> None:
    client.subscribe(NEAR, id="near", owner="ann")


def record_recovery() -> None:
    """Leave suspended queues, with a mail and a watched pump from before the recovery, and one from after."""
    here = Path.cwd()
    with start(here / "lost") as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        _subscribe_near(client)
        client.subscribe("EXISTS pump", id="alive", owner="watch")
        for name, settings in QUEUES.items():
            client.queue_put(name, **settings)
        client.publish([OFFER, {"pump": 1}])
        client.backup(here / "recovered", full=True)
    cluster = start(here / "recovered", suspend_queues=True)
    with cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.subscribe("x = 1", id="after")
        client.publish([OFFER | {"id": 2}, {"pump": 2}])
        client.backup(here / "recovered.full", full=True)
    _subscribe_near(engine := Engine())
    engine.save("recovered.engine")
