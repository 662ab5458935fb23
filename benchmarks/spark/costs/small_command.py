"""The fixed cost of the commands ``pipeline build`` and ``pipeline match``, on one rule and ten events."""

import subprocess
import sys
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from benchmarks.spark.costs.cpu import cpu_s
from pubsub_cluster.papers.common.measuring.runner import Results, alternate
from pubsub_cluster.pipeline.spark.session import JAVA_SETTING, LOCAL_OPTIONS

STEPS = {
    "build": "build rules.ndjson --output layout",
    "match": "match events.parquet --layout layout --output matches",
}
# Any Java options of the user's switch off those for small jobs.
VARIANTS = {"": [], ", default JVM": ["--conf", f"{JAVA_SETTING}={LOCAL_OPTIONS[JAVA_SETTING]}"]}


def measure(folder: Path, rounds: int) -> Results:
    """Return the CPU time of each command, as it is and with the JVM's default compilers and collector."""
    (folder / "rules.ndjson").write_text('{"id": "late", "expr": "delay > 60"}\n')
    pq.write_table(pa.table({"event_id": range(10), "delay": [75, 5] * 5}), folder / "events.parquet")

    def run(step: str, options: list[str]) -> float:
        command = [sys.executable, "-m", "pubsub_cluster.cli", "pipeline", *options, *STEPS[step].split()]
        seconds = cpu_s(lambda: subprocess.run(command, cwd=folder, check=True, capture_output=True))
        if step == "match":
            found = sorted(pq.read_table(folder / "matches")["event_id"].to_pylist())
            if found != [0, 2, 4, 6, 8]:
                raise AssertionError(f"the command matched the events {found}")
        return seconds

    calls = {step + name: partial(run, step, options) for step in STEPS for name, options in VARIANTS.items()}
    seconds = alternate(calls, rounds)
    results = Results("one rule, ten events", targets={f"{step} / default JVM": "<= 0.6" for step in STEPS})
    for name, values in seconds.items():
        results.add(name, "s", *values)
    for step in STEPS:
        results.add_ratio(f"{step} / default JVM", seconds[step], seconds[f"{step}, default JVM"])
    return results
