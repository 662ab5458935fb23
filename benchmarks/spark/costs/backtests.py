"""A backtest of threshold alarms on sensor readings, beside a handwritten job in `applyInPandas`."""

from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd
from pyspark.sql import DataFrame, SparkSession

from benchmarks.spark.costs.answers import SameAnswers
from pubsub_cluster.papers.common.measuring.runner import Results, alternate
from pubsub_cluster.pipeline import match

SEED, READINGS, RULES, STATIONS = 1, 240_000, 3_000, 12
SENSORS = "pm25", "pm10", "no2", "o3"
HOLD_S, COOLDOWN_S = 2 * 3_600, 12 * 3_600
OURS, PANDAS = "backtest", "pandas"
type Alarm = tuple[int, str, int, int | None]  # a station, a sensor, a threshold and that of the clearing


def readings(random: np.random.Generator, count: int) -> pd.DataFrame:
    """Return hourly readings that drift, of which one in 50 is missing."""
    hours, memory = count // STATIONS, 0.95 ** np.arange(120)
    columns = {"station": np.arange(STATIONS).repeat(hours)}
    columns["time"] = np.tile(np.datetime64("2010-01-01", "us") + np.arange(hours).astype("m8[h]"), STATIONS)
    for name in SENSORS:
        noise = random.normal(size=STATIONS * hours + len(memory) - 1)
        level = np.round(55 * np.exp(0.85 * np.convolve(noise, memory / np.linalg.norm(memory), "valid")), 1)
        columns[name] = np.where(random.random(len(level)) < 0.02, np.nan, level)
    return pd.DataFrame(columns).sort_values("time", kind="stable").reset_index(names="event_id")


def backtest(events: DataFrame, alarms: list[Alarm]) -> DataFrame:
    """Return the alerts from `match`."""
    rules = [
        {"id": str(number), "expr": f"station = {station} AND {name} > {above}"}
        | ({"clear_when": f"{name} < {below}"} if below else {})
        for number, (station, name, above, below) in enumerate(alarms)
    ]
    return match(
        events, rules, keep=["event_id"], key="station", order_by="time",
        hold_s=HOLD_S, cooldown_s=COOLDOWN_S, notify_cleared=True,
    ).select("event_id", "rule_id", "state")  # fmt: skip


def handwritten(events: DataFrame, alarms: list[Alarm]) -> DataFrame:
    """Return the same alerts, from a search in each run of matches."""

    def alerts_of(group: pd.DataFrame) -> pd.DataFrame:
        group, rows = group.sort_values("time"), []
        seconds, own = group["time"].dt.as_unit("s").astype("int64").to_numpy(), group["station"].iloc[0]
        for number, (_, name, above, below) in (one for one in enumerate(alarms) if one[1][0] == own):
            values, rule, free_s = group[name].to_numpy(), str(number), 0
            hits, ends = (
                np.flatnonzero(values > above),
                np.flatnonzero(values < below if below else values <= above),
            )
            times, run = seconds[hits], ends.searchsorted(hits)
            first, stop = (
                np.flatnonzero(np.diff(run, prepend=-1)),
                np.flatnonzero(np.diff(run, append=-1)) + 1,
            )
            is_long = times[stop - 1] - times[first] >= HOLD_S
            for start, end in zip(first[is_long].tolist(), stop[is_long].tolist(), strict=True):
                if (due := times.searchsorted(max(times[start] + HOLD_S, free_s))) < end:
                    free_s = times[due] + COOLDOWN_S
                    rows.append((hits[due], rule, "matched"))
                    if run[start] < len(ends):
                        rows.append((ends[run[start]], rule, "cleared"))
        found = pd.DataFrame(rows, columns=["event_id", "rule_id", "state"])
        return found.assign(event_id=group["event_id"].to_numpy()[found["event_id"].to_numpy(np.int64)])

    return events.groupBy("station").applyInPandas(alerts_of, "event_id long, rule_id string, state string")


def compare(spark: SparkSession, folder: Path, count: int, rounds: int) -> Results:
    """Return the CPU time of both jobs, and check after each run that they have one answer."""
    random = np.random.default_rng(SEED)
    folder.mkdir()
    readings(random, count).to_parquet(path := str(folder / "readings"))
    alarms: list[Alarm] = [
        (
            int(random.integers(STATIONS)),
            str(random.choice(SENSORS)),
            above,
            above * 7 // 10 if random.random() < 0.3 else None,
        )
        for above in random.integers(75, 400, RULES).tolist()
    ]
    answers = SameAnswers(folder / "output", "rule_id", RULES)
    jobs = {
        OURS: lambda output: backtest(spark.read.parquet(path), alarms).write.parquet(output),
        PANDAS: lambda output: handwritten(spark.read.parquet(path), alarms).write.parquet(output),
    }
    seconds = alternate(
        {name: partial(answers.cpu_s, name, job) for name, job in jobs.items()}, rounds, warm_up=2
    )
    results = Results(f"{count:,} readings", RULES, SEED, {f"{OURS} / {PANDAS}": "<= 1.1"})
    results.add("alerts", "", answers.row_count)
    for name, values in seconds.items():
        results.add(name, "s", *values)
    results.add_ratio(f"{OURS} / {PANDAS}", seconds[OURS], seconds[PANDAS])
    return results
