"""The retainer's loop, without a coordinator."""

import time
from types import SimpleNamespace

from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.workers.retained import messages as wire
from pubsub_cluster.workers.retained import process


def test_loading_the_kernels_uses_no_query_time_and_keeps_the_heartbeat(monkeypatch, tmp_path):
    sent, now_s = [], [0.0]

    def load():
        while len(sent) < 3:  # heartbeats
            time.sleep(0.001)
        now_s[0] += 10 * process.ANSWER_S_MAX

    monkeypatch.setattr(process, "_warm_up", load)
    monkeypatch.setattr(process, "HEARTBEAT_S", 0.001)
    monkeypatch.setattr(process, "time", SimpleNamespace(monotonic=lambda: now_s[0], thread_time=lambda: 0.0))
    loop = process.RetainerLoop(f"inproc://{tmp_path}")
    monkeypatch.setattr(loop, "_send", sent.append)
    try:
        loop._take(wire.RetainerSetup(EMPTY_SCHEMA.to_json(), {}, 10, 1 << 20, 10**9))
        for number, expression in enumerate([b'"a + b > 1"', b'"a = 1"']):
            loop._take(wire.Ask(number, 0, 10, [wire.Wanted(1, expression)]))
        while loop._queries:
            loop._work()
    finally:
        loop._context.destroy(linger=0)
    assert sent[-2:] == [wire.Found(1, [b""]), wire.Found(0, [b""])] and len(sent) >= 5
