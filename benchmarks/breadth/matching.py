"""Events from files and from Python values."""

import asyncio
import csv
import dataclasses
import gzip
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import openpyxl
import orjson
import pandas
import polars
import pyarrow.parquet
import pydantic

from benchmarks.breadth.job_board import Fields, draw_events, draw_rules, expected, items, write_lines
from benchmarks.breadth.meter import PATIENCE_S, Meter, command, cpu_s, python, serving
from pubsub_cluster import AsyncClient, Engine, SharedIndex

BATCH_EVENTS = 5_000
READERS = {
    "ndjson": "import orjson\nfor line in open(path, 'rb'): orjson.loads(line)",
    "ndjson.gz": "import gzip, orjson\nfor line in gzip.open(path): orjson.loads(line)",
    "json": "import orjson\norjson.loads(open(path, 'rb').read())",
    "csv": "import pyarrow.csv\npyarrow.csv.read_csv(path)",
    "csv.gz": "import pyarrow.csv\npyarrow.csv.read_csv(path)",
    "parquet": "import pyarrow.parquet\npyarrow.parquet.ParquetFile(path).read()",
    "xlsx": "import openpyxl\nfor row in openpyxl.load_workbook(path, read_only=True).active.values: pass",
}


def only_read(path: str) -> None:
    """Run a program that only reads a file."""
    python("-c", f"path = {path!r}\n{READERS[path.partition('.')[2]]}")


def write_events(kind: str, events: list[Fields]) -> str:
    """Write events as a file of one kind in the current folder, and return its name."""
    path, rows = Path(f"events.{kind}"), (list(one) for one in (events[0], *map(dict.values, events)))
    if kind.endswith(".gz"):
        path.write_bytes(gzip.compress(Path(write_events(kind[:-3], events)).read_bytes(), 1))
    elif kind == "ndjson":
        write_lines(path.name, events)
    elif kind == "json":
        path.write_bytes(orjson.dumps(events, option=orjson.OPT_INDENT_2))
    elif kind == "csv":
        with path.open("w", newline="") as file:
            csv.writer(file).writerows(rows)
    elif kind == "parquet":
        pyarrow.parquet.write_table(pyarrow.Table.from_pylist(events), path)
    else:
        sheet = (book := openpyxl.Workbook(write_only=True)).create_sheet()
        for values in rows:
            sheet.append(values)
        book.save(path)
    return path.name


def files(meter: Meter) -> None:
    """`match` and `publish` on each format; beside a program that only reads the file."""
    rules, everything = draw_rules(meter.seed, 2_000), draw_events(meter.seed, meter.size(200_000))
    match = partial(command, "match", "--rules", write_lines("rules.ndjson", items(rules)))

    def match_json(path: str, match_count: int) -> None:
        assert match("--json", path).count(b"\n") == match_count

    with serving() as service:
        service.settle(service.client.subscribe_many(items(rules)))
        for kind in READERS:
            if meter.wants(f"match {kind}", f"match --json {kind}", f"publish {kind}"):
                some = everything[: meter.size(20_000)] if kind == "xlsx" else everything
                path, match_count = write_events(kind, some), len(expected(rules, some))
                row = partial(meter.row, baseline=cpu_s(partial(only_read, path)))
                row(f"match {kind}", len(some), partial(match, path))
                row(f"match --json {kind}", len(some), partial(match_json, path, match_count))
                row(f"publish {kind}", len(some), partial(service.command, "publish", path))


def _kinds_of_batches(event: Fields) -> dict[str, tuple[Callable[[Any], Any], Callable[[Any], object]]]:
    """Return how each is made from dicts, and its baseline."""
    fields: Fields = {name: type(value) for name, value in event.items()}
    job = dataclasses.make_dataclass("Job", fields.items())
    model = pydantic.create_model("Job", **fields)
    return {
        "JSON lines": (
            lambda some: b"\n".join(map(orjson.dumps, some)),
            lambda data: [*map(orjson.loads, data.splitlines())],
        ),
        "dicts": (list, orjson.dumps),
        "dataclasses": (lambda some: [job(**one) for one in some], orjson.dumps),
        "pydantic": (lambda some: [model(**one) for one in some], pydantic.TypeAdapter(Any).dump_json),
        "pandas": (pandas.DataFrame, lambda frame: frame.to_json(orient="records")),
        "polars": (polars.DataFrame, lambda frame: frame.write_ndjson()),
        "Arrow": (pyarrow.Table.from_pylist, lambda table: polars.DataFrame(table).write_ndjson()),
    }


def events(meter: Meter) -> None:
    """Each kind of Python value; beside writing it as JSON, or reading the JSON."""
    rules, everything = draw_rules(meter.seed, 2_000), draw_events(meter.seed, meter.size(50_000))
    (engine := Engine()).subscribe_many(items(rules))
    parts = [everything[first : first + BATCH_EVENTS] for first in range(0, len(everything), BATCH_EVENTS)]

    async def publish_async(batches: list[Any]) -> None:
        async with AsyncClient(service.cluster.data_dir, timeout_s=PATIENCE_S) as other:
            for batch in batches:
                await other.publish(batch, ids=True)

    def measure(kind: str, batches: list[Any], baseline: Callable[[Any], object]) -> None:
        wanted = expected(rules, parts[0])
        assert engine.publish(batches[0], ids=True).ids == client.publish(batches[0], ids=True).ids == wanted
        service.settle()
        baseline_s = cpu_s(lambda: [*map(baseline, batches)])

        def row(name: str, call: Callable[[], object]) -> None:
            meter.row(f"{name} {kind}", len(everything), call, baseline_s)

        def singly(call: Callable[[Any], object]) -> list[object]:
            return [call(one) for batch in batches for one in batch]

        row("Engine.publish", lambda: [engine.publish(one, ids=True) for one in batches])
        row("Client.publish", lambda: [client.publish(one, ids=True) for one in batches])
        if isinstance(batches[0], list):
            row("Engine.match", partial(singly, engine.match))
        if kind == "JSON lines":
            row("HTTP", lambda: [service.http("POST", "/v1/events", one) for one in batches])
        if kind == "dicts":
            row("AsyncClient.publish", lambda: asyncio.run(publish_async(batches)))
            row("Client.send", lambda: (singly(client.send), client.flush()))
            with SharedIndex(service.cluster.data_dir) as index:
                index.match(everything[0])
                row("SharedIndex.match", partial(singly, index.match))

    with serving(http=True) as service:
        (client := service.client).subscribe_many(items(rules))
        for kind, (convert, baseline) in _kinds_of_batches(everything[0]).items():
            measure(kind, list(map(convert, parts)), baseline)


def few(meter: Meter) -> None:
    """An `Engine` with 10 to 1,000 rules; beside a loop over Python functions, or over `re` patterns."""
    some = draw_events(meter.seed, meter.size(10_000))

    def measure(form: str, rule_count: int) -> None:
        rules, warm, engine = draw_rules(meter.seed, rule_count), Engine(), Engine()
        for one in warm, engine:
            one.subscribe_many(items(rules, form))
        warm.rebuild()
        warm.match(some[0])  # loads the kernels
        tests: list[tuple[str, Callable[[Any], object]]] = [
            (one.id, one.function() if form == "text" else re.compile(one.regex()).search) for one in rules
        ]
        subjects = some if form == "text" else [one["body"] for one in some]

        def loop() -> list[list[str]]:
            return [[name for name, holds in tests if holds(subject)] for subject in subjects]

        assert [*map(warm.match, some)] == loop()
        name = f"match, {rule_count:,} {form} rules"
        meter.row(f"{name}, new", len(some), lambda: [*map(engine.match, some)], loop)
        meter.row(f"{name}, rebuilt", len(some), lambda: [*map(warm.match, some)], loop)

    for form, rule_count in ("text", 10), ("text", 1_000), ("regex", 10), ("regex", 100):
        measure(form, rule_count)
