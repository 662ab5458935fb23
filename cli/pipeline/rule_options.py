"""Options that say where the rules of a Spark job come from."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import address_options
from pubsub_cluster.cli.inline import InlineJson
from pubsub_cluster.cli.inputs import schema_in
from pubsub_cluster.pipeline.running_cluster import RunningCluster

if TYPE_CHECKING:
    from pubsub_cluster.language.schema import Schema


def schema_of_rules(schema_file: Path | InlineJson | None, paths: Iterable[str]) -> Schema:
    """Return the schema of ``--schema``, or else that of a backup among the paths."""
    from pubsub_cluster.pipeline.reading.files import backup_schema

    return backup_schema(paths) if schema_file is None else schema_in(schema_file)


def rule_name_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options of ``apply`` that determine ids and owners."""
    owners = click.option(
        "--owner-from-id", is_flag=True, help="Make each rule that names no owner its own owner."
    )
    name = click.option(
        "--name", metavar="SET", help="Give rules without an id the ids of `apply --name SET`."
    )
    return name(owners(command))


def connection_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options that name a running cluster; the command gets `cluster`."""

    @functools.wraps(command)
    def with_cluster(*args: Any, **options: Any) -> R:
        names = "data_dir", "endpoint", "credentials", "timeout_s", "tenant"
        cluster = RunningCluster(**{name: options.pop(name) for name in names})
        return command(*args, cluster=cluster, **options)

    return address_options(with_cluster)
