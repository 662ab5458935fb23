"""The TypeScript client, in one Node.js process that has the inputs at hand."""

import os
import shutil
import subprocess
from functools import partial
from pathlib import Path

from benchmarks.breadth.job_board import draw_events, draw_rules, expected, items, write_lines
from benchmarks.breadth.meter import Call, Meter, cpu_s, run, serving
from pubsub_cluster.papers.common.measuring.record import ROOT
from pubsub_cluster.papers.common.measuring.runner import note

SOURCE = ROOT / "clients" / "typescript"
TSC = SOURCE / "node_modules" / ".bin" / "tsc"
BATCH_EVENTS = 5_000  # as in tasks.mjs
CALLS = 100


def typescript(meter: Meter) -> None:
    """The TypeScript client; beside the Python client. `make test-typescript` builds it."""
    if not (shutil.which("node") and TSC.exists()):
        note(f"The TypeScript client is left out, because `node` or {TSC} is missing.")
        return
    rules, events = draw_rules(meter.seed, meter.size(30_000)), draw_events(meter.seed, meter.size(20_000))
    listed, match_count = list(items(rules)), len(expected(rules, events))
    queued = events[: len(events) // 20]
    queued_count = len(expected(rules, queued))
    batches = [events[first : first + BATCH_EVENTS] for first in range(0, len(events), BATCH_EVENTS)]
    write_lines("rules.ndjson", listed)
    write_lines("events.ndjson", events)
    run(TSC, "--project", SOURCE, "--outDir", "client")
    Path("package.json").write_text('{"type": "module"}')
    program = shutil.copy(Path(__file__).with_name("tasks.mjs"), ".")

    def prepare(name: str) -> None:
        if name == "consume":
            service.client.queue_put("mail")
            service.client.publish(queued)
        service.settle()

    with serving() as service:
        client = service.client
        # The items of each task, the count that it must report, and the same task in Python.
        tasks: dict[str, tuple[int, int, Call]] = {
            "load": (len(rules), len(rules), partial(client.subscribe_many, listed)),
            "list": (len(rules), len(rules), lambda: [*client.subscriptions()]),
            "get": (
                CALLS,
                CALLS,
                lambda: [client.describe(one.id, expression=True) for one in rules[:CALLS]],
            ),
            "publish": (len(events), match_count, lambda: [client.publish(one, ids=True) for one in batches]),
            "send": (len(events), len(events), lambda: ([*map(client.send, events)], client.flush())),
            "consume": (
                queued_count,
                queued_count,
                partial(client.queue_consume, "mail", lambda *_: None, wait_s=0),
            ),
        }
        baselines = {}
        for name, (_, _, call) in tasks.items():
            prepare(name)
            baselines[name] = cpu_s(call)

    def ask(name: str, count: int) -> None:
        assert node.stdin and node.stdout
        node.stdin.write(f"{name} {count}\n".encode())
        assert int(node.stdout.readline()) == count, name

    with serving(http=True) as service:
        variables = os.environ | {"PUBSUB_URL": service.url, "PUBSUB_TOKEN": service.token}
        pipe = subprocess.PIPE
        with subprocess.Popen(["node", program], bufsize=0, stdin=pipe, stdout=pipe, env=variables) as node:
            ask("start", 0)
            for name, (item_count, count, _) in tasks.items():
                prepare(name)
                meter.row(name, item_count, partial(ask, name, count), baselines[name], name == "load")
