"""Run what `make test` and `.ci/run` leave out: ``make test-release [ONLY='PART ...']``.

Each part is a call of make. It gets one line here, and its output goes to build/release/PART.log.

A slow or external test that is skipped fails here, because no other tier would run it. The one excuse is
missing external data.
"""

import os
import shlex
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).absolute().parents[1]
LOGS = ROOT / "build" / "release"
PARTS_AT_ONCE = 2
# These time real waits, or keep both cores busy.
ALONE = {
    "network": "test-network",
    "latest": "test-latest LATEST_TESTS=test",
    "released": "compare-released",
    "soak": "soak SOAK_FLAGS=--minutes=6",
}
# The long ones first. The stream's state is level only at a steady pace, which the fuzzers beside it allow.
SIDE_BY_SIDE = {
    "long-streams": "test-long-streams",
    "fuzz": "fuzz SEEDS=500 INPUTS=30000 MINUTES=2",
    "spark-hosts": "test-spark-hosts",
    "slow": "slow",
    "others": "test-others",
    "kernels-interpreted": "kernels-interpreted",
    "deploy": "test-deploy",
    "kafka": "test-kafka",
    "console": "test-console",
    "macos": "test-macos",
    "power": "test-power",
    "queue-faults": "queue-faults KILLS=100",
    "windows": "test-windows",
    "shard-faults": "faults MINUTES=1",
    "replica-faults": "faults MINUTES=1 SHARDS=1 REPLICAS=2",
    "site-soak": "site-soak SITE_FLAGS='--users 10000 --days 30'",
    "damage": "damage FILES=2000",
    "http-faults": "http-faults HTTP_KILLS=20",
    "typescript": "test-typescript",
}
PARTS = ALONE | SIDE_BY_SIDE
ENVIRONMENT = os.environ | {"PUBSUB_CLUSTER_TESTS_ALONE": "0", "PUBSUB_CLUSTER_TESTS_STRICT": "1"}


def passes(name: str) -> bool:
    """Run a part, and print its line."""
    log, start_s = LOGS / f"{name}.log", time.monotonic()
    with log.open("w") as output:
        status = subprocess.call(
            ["make", *shlex.split(PARTS[name])],
            cwd=ROOT,
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
        )
    line = f"{name:15} {'FAILED' if status else 'passed'} {time.monotonic() - start_s:5.0f} s"
    if status:
        line += f"  see {log.relative_to(ROOT)}"
    elif b"needs the external test data" in log.read_bytes():
        line += "  without the tests that need the external test data"
    print(f"{line}\n", end="", flush=True)  # one write, since two threads print
    return not status


def tree() -> str:
    """Return what differs from the last commit."""
    return subprocess.run(["git", "status", "--porcelain"], cwd=ROOT, capture_output=True, text=True).stdout


def main(names: list[str]) -> str | None:
    """Run these parts, or all; return what has failed."""
    if unknown := [name for name in names if name not in PARTS]:
        listed = "".join(f"\n{name:15} make {command}" for name, command in PARTS.items())
        return f"There is no part '{unknown[0]}'. These are the parts:\n{listed}"
    LOGS.mkdir(parents=True, exist_ok=True)
    before, failed = tree(), []
    for group, at_once in (ALONE, 1), (SIDE_BY_SIDE, PARTS_AT_ONCE):
        chosen = [name for name in group if name in names or not names]
        with ThreadPoolExecutor(at_once) as pool:
            failed += [name for name, ok in zip(chosen, pool.map(passes, chosen), strict=True) if not ok]
    problems = [f"To repeat what failed: make test-release ONLY='{' '.join(failed)}'"] if failed else []
    if (after := tree()) != before:
        problems.append(f"The git tree has changed:\n{after}")
    return "\n".join(problems) or None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
