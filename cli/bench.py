"""``bench``: measure a named workload against baselines and check the results."""

from typing import Any

import click

from pubsub_cluster.cli.common import emit_json, json_option, note
from pubsub_cluster.cli.output.terminal import echo, echo_lines
from pubsub_cluster.system.platforms import require_linux


@click.command()
@click.argument("workload", required=False)
@click.option("--list", "as_list", is_flag=True, help="List the workloads.")
@click.option(
    "--subscriptions", type=click.IntRange(1), help="Number of subscriptions [default: set by the workload]."
)
@click.option("--events", type=click.IntRange(1), help="Events per timed pass.")
@click.option("--seed", type=click.IntRange(0), default=1, show_default=True, help="Random seed.")
@click.option("--passes", type=click.IntRange(1), default=5, show_default=True, help="Timed passes.")
@click.option("--rival", "rivals", multiple=True, help="Run only this baseline, or `none`; repeatable.")
@click.option("--cluster", "with_cluster", is_flag=True, help="Also measure a cluster through a client.")
@click.option("--shards", type=click.IntRange(1), default=2, show_default=True, help="Shards for --cluster.")
@click.option(
    "--replicas", type=click.IntRange(1), default=1, show_default=True, help="Replicas for --cluster."
)
@json_option
def bench(
    workload: str | None,
    as_list: bool,
    subscriptions: int | None,
    events: int | None,
    seed: int,
    passes: int,
    rivals: tuple[str, ...],
    with_cluster: bool,
    shards: int,
    replicas: int,
    as_json: bool,
) -> None:
    """Measure matching on a named workload.

    Subscriptions and events are generated from the seed. The match count is checked in every timed pass,
    and by brute force on the first events. Baselines are interleaved with the kernel in one process, so
    their ratios to it are more reliable than the absolute times. On a paper's workload, they include that
    paper's best algorithm.

    \b
    Example:
      pubsub-cluster bench --list
      pubsub-cluster bench W0 --subscriptions 1000000 --json
    """
    from pubsub_cluster.papers.bench.workloads import WORKLOADS

    if as_list or workload is None:
        _list(as_json)
        return
    if workload not in WORKLOADS:
        raise click.BadParameter(f"there is no workload {workload!r}; see `pubsub-cluster bench --list`")
    require_linux("a benchmark")

    from pubsub_cluster.papers.bench.rivals import BASELINES, GENERAL, best_for
    from pubsub_cluster.papers.bench.workload_report import ClusterShape, Settings, run_workload

    unknown = set(rivals) - set(BASELINES) - {"none"}
    if unknown:
        raise click.BadParameter(
            f"there is no baseline {', '.join(sorted(unknown))}; choose from {', '.join(BASELINES)}"
        )
    chosen = (
        tuple(rival for rival in rivals if rival != "none") if rivals else (*best_for(workload), *GENERAL)
    )
    shape = ClusterShape(shards, replicas) if with_cluster else None
    settings = Settings(subscriptions, events, seed, passes, chosen, shape)
    report = run_workload(workload, settings, note)
    if as_json:
        emit_json(report)
    else:
        echo_lines(_text(report))


def _list(as_json: bool) -> None:
    from pubsub_cluster.papers.bench.workloads import WORKLOADS

    if as_json:
        emit_json(
            [
                {
                    "name": name,
                    "subscriptions": entry.subscriptions,
                    "events": entry.events,
                    "about": entry.about,
                }
                for name, entry in WORKLOADS.items()
            ]
        )
        return
    width = max(map(len, WORKLOADS))
    for name, entry in WORKLOADS.items():
        echo(f"{name:<{width}}  {entry.subscriptions:>9,}  {entry.about}")


def _text(report: dict[str, Any]) -> str:
    def time_line(name: str, key: str, more: str = "") -> str:
        return f"  {name:<24} {report[key]:>12.4g} us/event{more}"

    lines = [
        f"{report['workload']}: {report['subscriptions']:,} subscriptions, {report['events']:,} events "
        f"per pass, {report['matches']:,} matches, verified",
        time_line("kernel", "us_per_event", f" ({report['us_per_event_spread']})"),
        time_line("engine from columns", "engine_us_per_event", f" ({report['engine_us_per_event_spread']})"),
        time_line("engine from JSON", "json_us_per_event"),
        time_line("floor", "floor_us_per_event", f"; the kernel is {report['floor_ratio']:.1f} x"),
        f"  {'index':<24} {report['index_bytes_per_subscription']:>12.4g} bytes/subscription, "
        f"built in {report['build_s']:.1f} s",
    ]
    for name, found in report["ratios"].items():
        low, high = report["ratio_spreads"][name]
        lines.append(f"  {name:<24} {found:>12.4g} x the kernel's time ({low:.3g} to {high:.3g})")
    for name, found in report["ratios_at"].items():
        lines.append(f"  {name:<24} {found['ratio']:>12.4g} x, with {found['subscriptions']:,} subscriptions")
    lines += [f"  {name:<24} not run: {reason}" for name, reason in report["skipped"].items()]
    if found := report.get("cluster"):
        lines += [
            f"  cluster {found['shards']} x {found['replicas']}: "
            f"{found['events_per_second']:,.0f} events/s, {found['share_of_kernels']:.0%} of the "
            "rate of as many bare kernels",
            f"    single events {found['single_events_per_second']:,.0f}/s; at {found['single_rate']:,}/s "
            f"p99 {found['single_p99_us'] / 1000:.2f} ms",
            f"    {found['bytes_per_subscription']:.0f} bytes/subscription in total",
        ]
    return "\n".join(lines)
