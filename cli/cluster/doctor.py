"""``doctor``: check the machine's prerequisites without starting a cluster."""

from pathlib import Path
from typing import Any

import click

from pubsub_cluster.cli.common import EXIT_ERROR, data_option, emit_json, json_option
from pubsub_cluster.cli.output.terminal import echo, echo_lines


@click.command()
@data_option
@click.option(
    "--config",
    "config_file",
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    help="Check the settings in this TOML file instead of the defaults.",
)
@click.option("--workers", type=click.IntRange(1), help="Worker processes, as for `start`.")
@click.option("--listen", metavar="tcp://HOST:PORT", help="Check this address, as for `start`.")
@click.option("--site-credentials", metavar="FILE", help="Check this file, as for `start`.")
@json_option
def doctor(config_file: Path | None, as_json: bool, **options: Any) -> None:
    """Check that this machine can run a cluster.

    Checks memory, shared memory, CPUs, pinning, packages, extras, directories, stored data and Java. Each
    result is ok, warning or missing, with a remedy. The exit code is 1 only if a cluster cannot start.

    \b
    Example:
      pubsub-cluster doctor
      pubsub-cluster doctor --config cluster.toml
      pubsub-cluster doctor --json | jq '.findings[] | select(.state != "ok")'
    """
    from pubsub_cluster.cli.cluster.doctor_checks import OK, can_start, examine
    from pubsub_cluster.cli.config_file import command_config

    findings = examine(lambda: command_config(config_file, options))
    startable = can_start(findings)
    if as_json:
        emit_json({"can_start": startable, "findings": [finding.to_dict() for finding in findings]})
    else:
        for finding in findings:
            optional = "" if finding.required or finding.state == OK else " (optional)"
            echo(f"  {finding.state:<8} {finding.name:<15} {finding.detail}{optional}")
            if finding.remedy:
                echo(f"  {'':<8} {'':<15} -> {finding.remedy}")
        conclusion = "A cluster can start here." if startable else "A cluster cannot start here yet."
        echo_lines(f"\n{conclusion}")
    if not startable:
        raise SystemExit(EXIT_ERROR)
