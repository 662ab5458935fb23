"""Records the formats that 0.4.0 added: alert state with timers, exact quotes, and a keyed stream."""

import json
import time
from pathlib import Path

import pubsub_cluster
from pubsub_cluster import Client, Engine
from pubsub_cluster.cli.main import cli
from tests.compatibility.record_queues import TEN_YEARS_S, WAIT_S_MAX, start, stream_command

STORED = ["alerts", "alerts.backup", "alerts.engine", "keyed-stream"]
EARLIER = ("0.1.0", "d284a87", "c594799", "0.2.0", "0.3.0")
_ARCHIVES = (Path(__file__).parent / "releases").glob("*.tar.gz")
VERSIONS = sorted({path.name.removesuffix(".tar.gz") for path in _ARCHIVES}.difference(EARLIER))

WARM = {"id": "warm", "owner": "ann", "expr": "celsius > 8", "clear_when": "celsius < 6"}
_KEYED = {"key": "room", "key_ttl_s": TEN_YEARS_S, "order_by": "time", "owners": ["ann"]}
QUEUES = {
    "open": _KEYED | {"notify_cleared": True},
    "held": _KEYED | {"notify_cleared": True, "hold_s": TEN_YEARS_S},
    "digest": _KEYED | {"digest_s": 86_400},
}


def reading(room: int, time: int, celsius: int) -> dict[str, int]:
    """Return an event whose id shows its room and time."""
    return {"event_id": 100 * room + time, "room": room, "time": time, "celsius": celsius}


def _subscribe_search(client: Client | Engine) -> None:
    text = '"Marketing" "WHO" plans -6'
    rule = pubsub_cluster.search(
        text, fields=["text"], stemmed="english", syntax="simple", exact_quotes=True, match_case=True
    )
    client.subscribe(rule, id="exact")


def record_alerts() -> None:
    """Leave two open alarms, two pending ones, their keys' newest times, a waiting digest and a search."""
    here = Path.cwd()
    with start(here / "alerts", snapshot_after=1) as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.subscribe_many([WARM])
        _subscribe_search(client)
        for name, settings in QUEUES.items():
            client.queue_put(name, **settings)
        client.publish([reading(1, 10, 9), reading(2, 10, 9)])
        client.queue_ack("open", client.queue_receive("open", max=1, wait_s=60))
        client.backup(here / "alerts.backup", full=False)
        deadline_s = time.monotonic() + WAIT_S_MAX
        while not any(here.glob(f"alerts/snapshots/{2:020}-*.packed")):  # with both subscriptions
            assert time.monotonic() < deadline_s
            time.sleep(0.1)
    _subscribe_search(engine := Engine())
    engine.save("alerts.engine")


def run_keyed_stream(folder: Path, name: str, events: list[dict[str, int]], *more: str) -> None:
    """Match one more file of events."""
    (folder / "events" / f"{name}.ndjson").write_text("".join(f"{json.dumps(one)}\n" for one in events))
    options = ["--key", "room", "--key-ttl", str(TEN_YEARS_S), "--order-by", "time", "--notify-cleared"]
    assert not cli.main([*stream_command(folder, has_rules=True), *options, *more], standalone_mode=False)


def record_keyed_stream() -> None:
    """Leave two open alarms. In 0.4.0, a micro-batch's changes reach the state only with the next one."""
    folder = Path.cwd() / "keyed-stream"
    (folder / "events").mkdir(parents=True)
    (folder / "rules.ndjson").write_text(json.dumps(WARM))
    run_keyed_stream(folder, "first", [reading(1, 10, 9)])
    run_keyed_stream(folder, "second", [reading(2, 10, 9)])
    for name in ("layers", "alerts-[0-9]"):
        assert any(folder.glob(f"checkpoint/*/{name}/*")), name
