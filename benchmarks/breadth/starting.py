"""Short programs and commands, in new processes."""

import json
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from benchmarks.breadth.job_board import draw_events, draw_rules, items, write_lines
from benchmarks.breadth.meter import Meter, command, cpu_s, python, serving

SCRIPT = """
import json, sys
from pubsub_cluster import Cluster, Engine
rules, events = ([json.loads(line) for line in open(name)] for name in sys.argv[2:])
def use(target):
    target.subscribe_many(rules)
    assert len(target.publish(events, ids=True)) == len(events)
if sys.argv[1] == "Engine":
    use(Engine())
else:
    with Cluster() as cluster, cluster.client() as client:
        use(client)
"""
TESTS = """
import pytest
@pytest.mark.parametrize("n", range(20))
def test_mail(pubsub_client, n):
    pubsub_client.queue_put("mail", key="id")
    pubsub_client.subscribe(f"pay > {n}", owner="ann")
    pubsub_client.publish({"id": 1, "pay": 50})
    assert len(pubsub_client.queue_receive("mail")) == 1
"""


def _first_uses(seed: int) -> dict[str, Callable[..., bytes]]:
    """Return calls that take environment variables."""
    Path("test_mail.py").write_text(TESTS)
    pytest = partial(
        python, "-m", "pytest", "-p", "pubsub_cluster.testing", PYTEST_DISABLE_PLUGIN_AUTOLOAD="1"
    )
    uses: dict[str, Callable[..., bytes]] = {"pytest, 20 tests": partial(pytest, "test_mail.py")}
    for rule_count, event_count in (10, 1), (10, 10_000), (2_000, 1), (2_000, 10_000):
        rules = write_lines(f"{rule_count}.ndjson", items(draw_rules(seed, rule_count)))
        events = write_lines(f"{event_count}-events.ndjson", draw_events(seed, event_count))
        sizes = f"{rule_count:,} rules on {event_count:,}"
        uses[f"match, {sizes}"] = partial(command, "match", "--rules", rules, events)
        for kind in "Engine", "Cluster":
            uses[f"{kind}, {sizes}"] = partial(python, "-c", SCRIPT, kind, rules, events)
    return uses


def start(meter: Meter) -> None:
    """Short programs and commands, with a full kernel cache; beside `python -c pass`."""
    row = partial(meter.row, baseline=min(cpu_s(partial(python, "-c", "pass")) for _ in range(5)))
    for name in "Engine", "Client":
        row(f"import {name}", 1, partial(python, "-c", f"from pubsub_cluster import {name}"))
    for name, use in _first_uses(meter.seed).items():
        row(name, 1, use)
    event = json.dumps(draw_events(meter.seed, 1)[0])

    def commands(run: Callable[..., bytes], *lines: str) -> None:
        for line in lines:
            words = [event if word == "EVENT" else word for word in line.split()]
            row(f"command {words[0]}", 1, partial(run, *words), is_needed=words[0] == "subscribe")

    commands(command, "--version", "--help", "check pay>1 --events EVENT", "explain pay>1 --event EVENT")
    with serving() as service:
        service.client.queue_put("mail")
        commands(service.command, "status", "subscribe pay>1 --id a", "publish EVENT", "list")
        commands(service.command, "stats subscription", "queue receive mail", "apply 10.ndjson --name s")
        commands(service.command, "unsubscribe a")


def cold(meter: Meter) -> None:
    """The programs with an empty kernel cache, until they exit; beside the same with a full one."""
    for name, use in _first_uses(meter.seed).items():
        # A background compiler writes to the cache until it is removed.
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as cache:
            meter.row(name, 1, partial(use, PUBSUB_CLUSTER_CACHE=cache), use)
