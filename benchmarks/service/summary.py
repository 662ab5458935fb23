"""Turns the phases of a site's runs into the recorded figures."""

from collections.abc import Callable
from functools import partial

from benchmarks.service.meter import MIB, Figures
from benchmarks.service.traffic import TrafficPlan
from pubsub_cluster.papers.common.measuring.runner import Results

Phases = dict[str, Figures]
TARGETS = {
    "p99 delay, edited / steady": "<= 2",
    "longest delay of rebuilt / p99 of steady": "<= 5",
    "p99 / median delay, steady": "<= 3",
    "workers' CPU, trickle / steady": "<= 0.15",
    "workers' and tuner's CPU, edited / steady": "<= 2",
}
LARGE_RULES = 1_000_000
LARGE_TARGETS = {"peak memory above empty": "<= 1800", "worker's private memory / empty": "<= 1.5"}
CAPACITY_TARGETS = {
    "repeats": "<= 0",
    "coordinator's private memory, old / young": "<= 1.3",
    "coordinator's CPU in a restart, with / without pairs": "<= 1.5",
    "coordinator's CPU per notification, digest / plain": "<= 2",
    "coordinator's / workers' CPU, batches": "<= 1.5",
}
CPU_S_MIN = 0.01  # the clock's resolution; a very small phase may read as zero


def summary(phases: Phases, size: int) -> Figures:
    """Return the figures that combine several measurements of one run."""
    empty, steady, edited, batches = (phases[name] for name in ("empty", "steady", "edited", "batches"))
    if not all(phases[name]["notifications"] for name in ("steady", "edited", "rebuilt")):
        raise SystemExit("a phase had no notification to time: raise --sizes or --seconds")
    loading, p99_ms = (phases["load"], phases["settle"]), steady["delay p99 [ms]"]
    with_edits_s, without_s = (one["workers CPU [s]"] + one["tuner CPU [s]"] for one in (edited, steady))

    def peak(name: str) -> float:
        return max(phase[f"{name} [MiB]"] for phase in phases.values())

    return {
        "p99 delay, edited / steady": edited["delay p99 [ms]"] / p99_ms,
        "longest delay of rebuilt / p99 of steady": phases["rebuilt"]["delay max [ms]"] / p99_ms,
        "p99 / median delay, steady": p99_ms / steady["delay p50 [ms]"],
        "workers' CPU, trickle / steady": phases["trickle"]["workers CPU [s]"] / steady["workers CPU [s]"],
        "workers' and tuner's CPU, edited / steady": with_edits_s / without_s,
        "loading [s]": sum(one["time [s]"] for one in loading),
        "loading, CPU of all processes [s]": sum(
            one[name] for one in loading for name in one if "CPU" in name
        ),
        "matches per event": batches["matches"] / batches["events"],
        "workers' CPU per batched event [us]": 1e6 * batches["workers CPU [s]"] / batches["events"],
        "coordinator's CPU per notification [us]": 1e6
        * steady["coordinator CPU [s]"]
        / steady["notifications"],
        **{f"{name} [MiB]": peak(name) for name in ("peak memory", "peak /dev/shm", "peak disk")},
        "peak memory above empty [bytes per rule]": (peak("peak memory") - empty["memory [MiB]"])
        * MIB
        / size,
        "worker's private memory [MiB]": peak("workers private"),
        "worker's private memory / empty": peak("workers private") / empty["workers private [MiB]"],
        "restart [s]": phases["restart"]["first answer [s]"],
    }


def capacity_summary(phases: Phases) -> Figures:
    """As `summary`, for the capacity phases."""

    def cpu_s(*names: str, kind: str = "coordinator") -> float:
        return max(CPU_S_MIN, sum(phases[name][f"{kind} CPU [s]"] for name in names))

    if not (notifications := phases["plain drained"]["notifications"]):
        raise SystemExit("a phase had no notification to time: raise --sizes or --events")
    figures: Figures = {}
    for name in ("first batches", "batches", "singles"):
        figures[f"rate of {name} [events/s]"] = phases[name]["events"] / phases[name]["time [s]"]
        figures[f"coordinator's CPU per event, {name} [us]"] = 1e6 * cpu_s(name) / phases[name]["events"]
    plain_s, digest_s = (cpu_s(f"{name} filled", f"{name} drained") for name in ("plain", "digest"))
    figures |= {
        "coordinator's / workers' CPU, batches": cpu_s("batches") / cpu_s("batches", kind="workers"),
        "coordinator's CPU per notification, plain [us]": 1e6 * plain_s / notifications,
        "coordinator's CPU per notification, digest [us]": 1e6 * digest_s / notifications,
        "coordinator's CPU per notification, digest / plain": digest_s / plain_s,
        "coordinator's CPU in draining, digest / plain": cpu_s("digest drained") / cpu_s("plain drained"),
    }
    if again := phases.get("saved again"):
        old = phases["old batches"]
        old_mib, young_mib = (phases[name]["coordinator private [MiB]"] for name in ("old", "young"))
        with_s, without_s = cpu_s("restart with pairs"), cpu_s("restart without pairs")
        figures |= {
            "repeats": again["repeats"],
            "rate of old batches [events/s]": old["events"] / old["time [s]"],
            "notifications of old batches [1/s]": old["notifications"] / old["time [s]"],
            **{
                f"aged site's peak {what} [MiB]": max(
                    one.get(f"peak {what} [MiB]", 0) for one in phases.values()
                )
                for what in ("memory", "/dev/shm", "disk")
            },
            "coordinator's private memory, old / young": old_mib / young_mib,
            "coordinator's CPU in a restart, with / without pairs": with_s / without_s,
            "outbox on disk [bytes per pair]": again["outbox [MiB]"] * MIB / max(1, again["pairs"]),
        }
    return figures


def name_and_unit(label: str) -> tuple[str, str]:
    """Split a key of `Figures`."""
    name, _, unit = label.removesuffix("]").partition(" [")
    return name, unit


def results_of(plan: TrafficPlan, rounds: list[Phases], baseline: list[Phases]) -> Results:
    """Return every figure of every phase, then the summary, then its ratios to the baseline's rounds."""
    targets = TARGETS | (LARGE_TARGETS if plan.size >= LARGE_RULES else {})
    results = Results(plan.site, plan.size, plan.seed, targets)
    results.add("planned time of a phase", "s", plan.seconds)
    return _filled(results, partial(summary, size=plan.size), rounds, baseline)


def capacity_results_of(plan: TrafficPlan, rounds: list[Phases], baseline: list[Phases]) -> Results:
    """As `results_of`. The workload has its own name, so recording it keeps the site's other rows."""
    results = Results(f"{plan.site} at capacity", plan.size, plan.seed, CAPACITY_TARGETS)
    return _filled(results, capacity_summary, rounds, baseline)


def _filled(
    results: Results, summarise: Callable[[Phases], Figures], rounds: list[Phases], baseline: list[Phases]
) -> Results:
    for phases in rounds:
        details = {f"{phase}: {name}": value for phase in phases for name, value in phases[phase].items()}
        for label, value in (details | summarise(phases)).items():
            results.add(*name_and_unit(label), value)
    for phases, other in zip(rounds, baseline, strict=False):
        ours = summarise(phases)
        for label, value in summarise(other).items():
            name, unit = name_and_unit(label)
            results.add(f"baseline: {name}", unit, value)
            if unit and value:
                results.add(f"{name} / baseline", "", ours[label] / value)
    return results
