"""RR-4089 figure 3b and section 6.2.2: operators, sizes of domains, predicates per subscription."""

from collections.abc import Callable
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.papers.common.experiments.outcome import (
    Lines,
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    decided,
    save,
)
from pubsub_cluster.papers.common.matching.conjunctions import Comparison
from pubsub_cluster.papers.rr4089.algorithms import check_kernels as hk
from pubsub_cluster.papers.rr4089.algorithms import cluster_kernels as ck
from pubsub_cluster.papers.rr4089.algorithms.dynamic import Dynamic
from pubsub_cluster.papers.rr4089.algorithms.propagation import PREFETCHED, Propagation
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered, TwoPhase
from pubsub_cluster.papers.rr4089.experiments import loads
from pubsub_cluster.papers.rr4089.experiments.loads import DYNAMIC, PREFETCH, Times, us
from pubsub_cluster.papers.rr4089.workloads import FixedAndFree, w0_domains, w1, w2

OPERATORS_SIZE: dict[Scale, int] = {"small": 150_000, "paper": 3_000_000}
DOMAINS_SIZE: dict[Scale, int] = {"small": 100_000, "paper": 1_000_000}
DOMAINS, PREDICATES = (10, 30, 50, 70, 90, 100), (4, 6, 8, 10, 12, 14)
DOMAIN_OF_PREDICATES = 35
PASSES, EVENTS, NOISE = 7, 500, 1.05
EVENTS_READ = 20
MAKERS: dict[str, Callable[[], TwoPhase]] = {PREFETCH: lambda: Propagation(PREFETCHED), DYNAMIC: Dynamic}


def loaded(workload: FixedAndFree, note: Note) -> dict[str, TwoPhase]:
    """Load a workload into both matchers."""
    note(f"{workload.name}, {workload.subscriptions:,} subscriptions")
    cores = {name: make() for name, make in MAKERS.items()}
    for core in cores.values():
        loads.load(core, workload, 0, workload.subscriptions)
    rows = loads.rows_of(workload, 3)
    assert len(cores[DYNAMIC].match(rows)[0]) == loads.brute_force_count(
        workload, workload.subscriptions, rows
    )
    return cores


def measured(workloads: dict[str, FixedAndFree], note: Note) -> tuple[Lines, dict[str, dict[str, TwoPhase]]]:
    """Time both matchers on all workloads, in turn; return the CSV lines and the matchers."""
    cores = {kind: loaded(workload, note) for kind, workload in workloads.items()}
    events = {kind: dict.fromkeys(MAKERS, loads.rows_of(one, EVENTS)) for kind, one in workloads.items()}
    passes = [{kind: loads.timed(cores[kind], events[kind], 1) for kind in cores} for _ in range(PASSES)]
    found = loads.typical_times(
        {(kind, name): [one[kind][name] for one in passes] for kind in cores for name in MAKERS}
    )
    return [
        _line(name, kind, times, _tables(cores[kind][name])) for (kind, name), times in found.items()
    ], cores


def inequalities_read(core: Clustered, rows: Any) -> tuple[int, int, float]:
    """Return reads of inequality bits, all and after a false equality, and satisfied ones per event.

    Each candidate cluster's columns are scanned in its loop's order, by `check_kernels.count_reads` beside
    plain NumPy.
    """
    held, predicates = core.clusters.held, core.store.predicates
    flags = np.zeros(len(predicates.attribute), np.uint8)
    in_all = wrong = satisfied = 0
    for row in rows:
        numbers = predicates.satisfied(row)
        flags[:] = 0
        flags[numbers] = 1
        is_equal = predicates.comparison == Comparison.EQ
        satisfied += int((~is_equal[numbers]).sum())
        accesses = [int(one) for one in held.single[numbers[is_equal[numbers]]] if one >= 0]
        for access in [0, *accesses]:
            cluster = int(held.access[access, ck.FIRST])
            while cluster >= 0:
                start, capacity, size, rest = held.clusters[cluster, :4].tolist()
                reads = np.zeros((2, max(rest, 1)), np.int64)
                hk.count_reads(held.words, flags, (start, capacity, size), rest, reads)
                columns = [held.words[start + at * capacity :][:size] for at in range(rest)]
                holds = np.ones(size, np.bool_)
                for at, column in enumerate(columns):
                    is_other = ~is_equal[column]
                    assert reads[0, at] == holds.sum()
                    in_all += int((holds & is_other).sum())
                    later = np.zeros(size, np.bool_)
                    for other in columns:
                        later |= is_equal[other] & (flags[other] == 0)
                    wrong += int((holds & is_other & later).sum())
                    holds &= flags[column] != 0
                cluster = int(held.clusters[cluster, ck.NEXT])
    return in_all, wrong, satisfied / len(rows)


def run_operators(scale: Scale, note: Note) -> Outcome:
    """Figure 3b: W1 and W2."""
    loads.compile_all(MAKERS)
    size = OPERATORS_SIZE[scale]
    workloads = {"W1": w1(size), "W2": w2(size)}
    lines, cores = measured(workloads, note)
    reads = {}
    for kind, workload in workloads.items():
        core = cores[kind][PREFETCH]
        assert isinstance(core, Clustered)
        reads[workload.name] = inequalities_read(core, loads.rows_of(workload, EVENTS_READ))
    verdicts = [
        *operator_verdicts(lines),
        decided(
            "RR-15",
            all(one[1] == 0 for one in reads.values()),
            "; ".join(f"{w}: {one[0]:,} reads, {one[1]} after a false equality" for w, one in reads.items()),
            "columns of equalities come first, but they did not",
        ),
        decided(
            "RR-16",
            reads["W2"][2] > reads["W1"][2],
            f"{reads['W1'][2]:.1f} and {reads['W2'][2]:.1f} per event",
            "it does not",
        ),
    ]
    if scale == "small":
        why = f"the claim is about 3 M subscriptions; this scale has {size:,}"
        timed = ("RR-12", "RR-13", "RR-14")
        verdicts = [
            one._replace(verdict="not decided", why=why) if one.claim in timed else one for one in verdicts
        ]
    return Outcome(lines, verdicts, partial(_draw_bars, lines))


def _times(lines: Lines, workload: str) -> dict[str, Times]:
    return {line["matcher"]: Times.from_line(line) for line in lines if line["workload"] == workload}


def operator_verdicts(lines: Lines) -> list[Verdict]:
    """Derive RR-12 to RR-14 from the CSV lines."""
    times = {workload: _times(lines, workload) for workload in ("W1", "W2")}
    total = {name: {w: times[w][name].total for w in times} for name in MAKERS}
    slower = {name: one["W2"] - one["W1"] for name, one in total.items()}
    shown = "; ".join(f"{name}: W1 {us(one['W1'])}, W2 {us(one['W2'])}" for name, one in total.items())
    ratio = slower[DYNAMIC] / slower[PREFETCH]
    seconds = {name: times["W2"][name].second - times["W1"][name].second for name in MAKERS}
    return [
        decided("RR-12", min(slower.values()) > 0, shown, "W2 is not slower"),
        decided(
            "RR-13",
            0.67 <= ratio <= 1.5,
            f"{us(slower[DYNAMIC])} / {us(slower[PREFETCH])} = {ratio:.2f}",
            measured=f"phase 2 changes by {us(seconds[DYNAMIC])} for dynamic and by "
            f"{us(seconds[PREFETCH])} for propagation",
        ),
        decided("RR-14", all(total[DYNAMIC][w] < total[PREFETCH][w] for w in times), shown, "it does not"),
    ]


def run_domains(scale: Scale, note: Note) -> Outcome:
    """Section 6.2.2: domains of 10 to 100 values, 4 to 14 predicates."""
    loads.compile_all(MAKERS)
    size = DOMAINS_SIZE[scale]
    by_domain = {f"domain {domain}": w0_domains(size, domain=domain) for domain in DOMAINS}
    by_count = {
        f"{count} predicates": w0_domains(size, domain=DOMAIN_OF_PREDICATES, predicates=count)
        for count in PREDICATES
    }
    lines = measured(by_domain, note)[0] + measured(by_count, note)[0]
    return Outcome(lines, domain_verdicts(lines), partial(_draw_domains, lines))


def domain_verdicts(lines: Lines) -> list[Verdict]:
    """Derive RR-20 to RR-22 from the CSV lines."""
    by_domain = {domain: _times(lines, f"domain {domain}") for domain in DOMAINS}
    by_count = {count: _times(lines, f"{count} predicates")[DYNAMIC] for count in PREDICATES}
    shapes = {
        one["workload"]: (one["tables"], one["mean table width"])
        for one in lines
        if one["matcher"] == DYNAMIC
    }
    tables = {count: shapes[f"{count} predicates"] for count in PREDICATES}
    narrow, wide = by_domain[DOMAINS[0]][DYNAMIC], by_domain[DOMAINS[-1]][DYNAMIC]
    falls = {
        name: all(by_domain[b][name].total <= NOISE * by_domain[a][name].total for a, b in pairwise(DOMAINS))
        for name in MAKERS
    }
    span = {name: by_domain[10][name].total / by_domain[90][name].total for name in MAKERS}
    second = {name: by_domain[10][name].second / by_domain[90][name].second for name in MAKERS}
    first, last = by_count[PREDICATES[0]].second, by_count[PREDICATES[-1]].second
    grows = all(
        tables[b][0] >= tables[a][0] and tables[b][1] >= tables[a][1] for a, b in pairwise(PREDICATES)
    )
    shown = {name: ", ".join(us(by_domain[domain][name].total) for domain in DOMAINS) for name in MAKERS}
    return [
        decided(
            "RR-20",
            all(falls.values()),
            "; ".join(f"{name}: {text}" for name, text in shown.items()),
            measured=f"from the smallest domain to the largest, dynamic's phase 1 goes from "
            f"{us(narrow.first)} to {us(wide.first)}, and phase 2 from "
            f"{us(narrow.second)} to {us(wide.second)}",
        ),
        decided(
            "RR-21",
            span[DYNAMIC] < span[PREFETCH] and second[DYNAMIC] < second[PREFETCH],
            f"t(10) / t(90): dynamic {span[DYNAMIC]:.2f}, propagation {span[PREFETCH]:.2f}; phase 2: "
            f"{second[DYNAMIC]:.2f}, {second[PREFETCH]:.2f}",
            "checks fall with the domain's square behind two attributes, with the domain behind one; both of "
            "the paper's times are mostly phase 1",
        ),
        decided(
            "RR-22",
            last <= first and grows,
            f"phase 2 {us(first)} with 4, {us(last)} with 14; tables (mean width): "
            + ", ".join(f"{count} ({width:.1f})" for count, width in tables.values()),
            "each table fits more of the subscriptions, so fewer tables are needed",
            measured=f"the number of tables goes from {tables[PREDICATES[0]][0]} to "
            f"{tables[PREDICATES[-1]][0]}, where the condition wants no decrease",
        ),
    ]


def _tables(core: TwoPhase) -> list[tuple[int, ...]]:
    return core.clusters.tables if isinstance(core, Clustered) else []


def _line(name: str, workload: str, times: Times, tables: list[tuple[int, ...]]) -> dict[str, Any]:
    return {
        "workload": workload,
        "matcher": name,
        "microseconds per event": 1e6 * times.total,
        "phase 1": 1e6 * times.first,
        "phase 2": 1e6 * times.second,
        "checked per event": times.checked,
        "tables": len(tables),
        "mean table width": float(np.mean([len(table) for table in tables] or [1])),
    }


def _draw_bars(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, axes = canvas(1, 1, "RR-4089 figure 3b")
    labels = [f"{line['workload']}\n{line['matcher'].replace('propagation-', '')}" for line in lines]
    axes[0, 0].bar(labels, [line["phase 1"] for line in lines], label="phase 1")
    bottoms = [line["phase 1"] for line in lines]
    axes[0, 0].bar(labels, [line["phase 2"] for line in lines], bottom=bottoms, label="phase 2")
    axes[0, 0].set(ylabel="time per event, µs")
    axes[0, 0].tick_params(labelsize=7)
    axes[0, 0].legend()
    save(pyplot, figure, path)


def _draw_domains(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, axes = canvas(1, 2, "RR-4089 section 6.2.2")
    for at, (kind, places) in enumerate((("domain", 1), ("predicates", 0))):
        for name in MAKERS:
            mine = [line for line in lines if line["matcher"] == name and kind in line["workload"]]
            x = [int(line["workload"].split()[places]) for line in mine]
            axes[0, at].plot(x, [line["microseconds per event"] for line in mine], "o-", label=name)
            axes[0, at].plot(x, [line["phase 2"] for line in mine], "x--", label=f"{name}, phase 2")
        label = "values of each attribute" if kind == "domain" else "predicates per subscription"
        axes[0, at].set(yscale="log", xlabel=label, ylabel="time per event, µs")
        axes[0, at].legend(fontsize=7)
    save(pyplot, figure, path)
