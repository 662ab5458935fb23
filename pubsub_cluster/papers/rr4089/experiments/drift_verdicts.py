"""Verdicts on RR-4089 figures 4a and 4b, from the CSV lines of `drift`."""

from itertools import pairwise
from typing import Any

from pubsub_cluster.papers.common.experiments.outcome import Lines, Verdict, decided
from pubsub_cluster.papers.rr4089.drift_workloads import FULL_RATE, FULL_SIZE, OLD_H

WINDOW_H = 2
LIFE_H = FULL_SIZE / FULL_RATE / 3_600
DRIFT_END_H = OLD_H + LIFE_H
NO_CHANGE, DYNAMIC, REBUILT = "no change", "dynamic", "rebuilt"
MATCHING, CHECKS = "microseconds per event", "checked per event"
CHANGING, WORST = "milliseconds of a second's changes", "worst second, milliseconds"


def throughput(line: dict[str, Any]) -> float:
    """Return the events that fit into a second after its changes and maintenance."""
    return float(1e6 * max(1.0 - line[CHANGING] / 1e3, 0.0) / line[MATCHING])


def _strategies(lines: Lines) -> list[Lines]:
    return [[line for line in lines if line["strategy"] == name] for name in (NO_CHANGE, DYNAMIC, REBUILT)]


def _kept(windows: Lines) -> tuple[float, str]:
    """Return the last window's share of the first one's throughput, and a description."""
    first, last = throughput(windows[0]), throughput(windows[-1])
    return last / first, f"{first:,.0f} to {last:,.0f} events/s: {last / first:.2f}"


def _work(windows: Lines) -> str:
    first, last = windows[0], windows[-1]
    return (
        f"an event takes {first[CHECKS]:,.0f} checks and {first['tables']} lookups at first, "
        f"{last[CHECKS]:,.0f} and {last['tables']} at the end"
    )


def schema_verdicts(lines: Lines) -> list[Verdict]:
    """Decide RR-23 to RR-26, and RR-30."""
    frozen, dynamic, _ = _strategies(lines)
    kept, loss = _kept(frozen)
    rates = [throughput(line) for line in dynamic]
    leads = [rate / throughput(line) for rate, line in zip(rates, frozen, strict=True)]
    ahead = sum(lead >= 1 for lead in leads)
    dips = [
        at for at in range(1, len(rates) - 1) if dynamic[at]["tables created"] and rates[at] < rates[at - 1]
    ]
    repaid = [max(rates[at + 1 : at + 3]) > rates[at] for at in dips]
    worst = max(dynamic, key=lambda line: line[WORST])
    worst_ms, mean_ms = (max(line[column] for line in dynamic) for column in (WORST, CHANGING))
    return [
        decided(
            "RR-23",
            16 * 3600 * FULL_RATE == 2_880_000 and LIFE_H > 16,
            f"2,880,000; at 3 M the lifetime is {LIFE_H:.2f} h",
        ),
        decided("RR-24", kept <= 0.65, loss, measured=_work(frozen)),
        decided(
            "RR-25",
            leads[-1] >= 1.4,
            f"{rates[-1]:,.0f} / {throughput(frozen[-1]):,.0f} = {leads[-1]:.2f}",
            measured=_work(dynamic),
        ),
        decided(
            "RR-26",
            ahead > len(leads) / 2 and all(repaid),
            f"ahead in {ahead} of {len(leads)} windows; {sum(repaid)} of {len(dips)} dips recovered",
            measured=f"while both workloads are present, the tables grow from {dynamic[0]['tables']} to "
            f"{max(line['tables'] for line in dynamic)}",
        ),
        decided(
            "RR-30",
            worst_ms <= 500,
            f"worst second {worst_ms:.0f} ms, including a whole maintenance round",
            measured=f"the window with the worst round removed {worst['tables removed']} tables and made "
            f"{worst['moves']:,} moves; the mean is at most {mean_ms:.2g} ms a second",
        ),
    ]


def skew_verdicts(lines: Lines) -> list[Verdict]:
    """Decide RR-27 to RR-29."""
    frozen, dynamic, (rebuilt,) = _strategies(lines)
    (kept, frozen_loss), (held, dynamic_loss) = _kept(frozen), _kept(dynamic)
    leads = [
        (a["from hour"], throughput(a) / throughput(b))
        for a, b in zip(dynamic, frozen, strict=True)
        if a["from hour"] >= OLD_H
    ]
    crossings = [
        (hour + WINDOW_H - OLD_H) / LIFE_H
        for (hour, before), (_, after) in pairwise(leads)
        if (before < 1) != (after < 1)
    ]
    created, moves = (sum(line[column] for line in dynamic) for column in ("tables created", "moves"))
    return [
        decided(
            "RR-27",
            0.6 <= kept <= 0.9,
            frozen_loss,
            "the paper's time is mostly parsing and communication, which skew does not affect",
            measured=_work(frozen),
        ),
        decided(
            "RR-28",
            held >= 0.9 and held > kept,
            f"{dynamic_loss}; {created} tables created, {moves:,} moves",
            measured=f"{_work(dynamic)}; a fresh greedy build takes {rebuilt[CHECKS]:,.0f} and "
            f"{rebuilt['tables']}, and reaches {throughput(rebuilt) / throughput(dynamic[0]):.2f}",
        ),
        decided(
            "RR-29",
            leads[0][1] < 1 and len(crossings) == 1 and 0.2 <= crossings[0] <= 0.8,
            "dynamic / no change by window: " + ", ".join(f"{lead:.2f}" for _, lead in leads),
            measured=f"changes and maintenance take at most {max(line[CHANGING] for line in dynamic):.2g} ms "
            "of each second",
        ),
    ]
