"""``resize``: change the number of workers of a running cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import cluster_options, continues_after_interrupt, emit_json, json_option
from pubsub_cluster.cli.output.terminal import echo_lines

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client


@click.command()
@click.option("--workers", type=click.IntRange(1), help="Worker processes, divided as by `start`.")
@click.option("--shards", type=click.IntRange(1), help="Catalogue partitions, matched in parallel.")
@click.option(
    "--replicas", type=click.IntRange(1), help="Workers per shard; batches are balanced across them."
)
@click.option("--wait/--no-wait", default=True, help="Wait until it is done [default: wait].")
@cluster_options
@json_option
def resize(
    connect: Callable[[], Client],
    workers: int | None,
    shards: int | None,
    replicas: int | None,
    wait: bool,
    as_json: bool,
) -> None:
    """Change the number of workers of a running cluster.

    With --workers alone, they become replicas of one shard. Without it, an omitted --shards or --replicas
    keeps its current value. New workers start alongside the old ones and replace them once ready, so no
    batch is lost or answered twice. The new size lasts until the cluster stops; set the initial size with
    the same options of `start`, or in the configuration file.

    \b
    Example:
      pubsub-cluster resize --workers 4
      pubsub-cluster resize --shards 2 --replicas 3
      pubsub-cluster resize --replicas 1
    """
    if workers is not None:
        from pubsub_cluster.coordinator.config import shards_and_replicas

        shards, replicas = shards_and_replicas(workers, shards, replicas)
    elif shards is None and replicas is None:
        raise click.UsageError("Specify --workers, --shards or --replicas.")
    with connect() as client, continues_after_interrupt("resize"):
        found = client.resize(shards, replicas, wait=wait)
    if as_json:
        names = ("shards", "replicas", "resizing", "leaving", "workers")
        emit_json({name: found[name] for name in names})
    else:
        echo_lines(sentence(found))


def sentence(found: dict[str, Any]) -> str:
    """Return a status after a resize as a sentence."""
    from pubsub_cluster.cli.output.render import counted

    shape = _shape(found)
    if (wanted := found["resizing"]) is not None:
        total = counted(wanted["shards"] * wanted["replicas"], "worker")
        return f"Resizing from {shape} to {_shape(wanted)}: {total}."
    workers = found["workers"]
    ready = sum(bool(worker["ready"]) for worker in workers)
    return f"{shape}: {ready} of {counted(len(workers), 'worker')} ready."


def _shape(found: dict[str, Any]) -> str:
    from pubsub_cluster.cli.output.render import counted

    return f"{counted(found['shards'], 'shard')} x {counted(found['replicas'], 'replica')}"
