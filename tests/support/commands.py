"""Runs a command in this process."""

from click.testing import CliRunner, Result

from pubsub_cluster.cli.main import cli


def run(*arguments: object) -> Result:
    return CliRunner().invoke(cli, list(map(str, arguments)), catch_exceptions=False)
