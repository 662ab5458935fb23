"""``status``: the health and state of a running cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.cluster.status_summary import headline, summary
from pubsub_cluster.cli.common import EXIT_ERROR, cluster_options, emit_json, json_option
from pubsub_cluster.cli.output.terminal import echo_lines

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client


@click.command()
@click.option("--all", "show_all", is_flag=True, help="Print every field, worker and segment.")
@click.option("--prometheus", "as_metrics", is_flag=True, help="Print metrics in the Prometheus format.")
@click.option(
    "--check", is_flag=True, help="Exit with 1 if the cluster is UNHEALTHY, as a health check needs."
)
@cluster_options
@json_option
def status(
    connect: Callable[[], Client], show_all: bool, as_metrics: bool, check: bool, as_json: bool
) -> None:
    """Show the health and state of a running cluster.

    The first line says HEALTHY, DEGRADED or UNHEALTHY. The reasons and main counters follow on one screen.

    \b
    Example:
      pubsub-cluster status
      pubsub-cluster status --all
      pubsub-cluster status --json | jq .generation
      pubsub-cluster status --prometheus > /var/lib/node_exporter/pubsub_cluster.prom
    """
    from pubsub_cluster.health.status import health

    if as_metrics and as_json:
        raise click.UsageError("--prometheus and --json are mutually exclusive: choose one")
    with connect() as client:
        found = client.status()
    if check and "workers" not in found:
        raise click.UsageError("--check needs the whole cluster's status, which a named tenant does not see")
    if as_metrics:
        from pubsub_cluster.gateway.prometheus import exposition

        echo_lines(exposition(found), nl=False)
    elif "workers" not in found:  # a named tenant sees only its own figures
        emit_json(found) if as_json else echo_lines(page(found))
    elif as_json:
        emit_json({**found, "health": health(found)._asdict()})
    elif show_all:
        echo_lines("\n".join([*headline(found), "", page(found)]))
    else:
        echo_lines(summary(found))
    if check and health(found).verdict == "unhealthy":
        raise SystemExit(EXIT_ERROR)


def page(found: dict[str, Any]) -> str:
    """Return a status as a page of text; fields that this version does not know are shown as they are."""
    from pubsub_cluster.cli.output.render import nested, size

    shown = dict(found)
    memory, segments = shown.pop("memory", {}), shown.pop("segments", {})
    if totals := shown.get("delivery_queues"):  # a row each; `queue show` has the rest
        names = ("tenant", "name", "backlog", "leased", "dead_letters", "dropped", "suspended")
        rows = [{name: one[name] for name in names} for one in totals["queues"]]
        shown["delivery_queues"] = totals | {"queues": rows}
    if memory:
        shown["memory"] = {name: size(size_bytes) for name, size_bytes in memory.items()}
    if segments:
        shown["shared_memory"] = size(sum(segments.values()))
        shown["segments"] = {name: size(size_bytes) for name, size_bytes in segments.items()}
    return nested(shown)
