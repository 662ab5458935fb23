"""Finding a command: grouped help, and hints for wrong guesses."""

import click
import pytest
from click.testing import CliRunner

from docgen import commands as reference
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.main import COMMANDS, SYNONYMS, cli
from pubsub_cluster.client import Client

GROUPS = {" ".join(names): one for names, one in reference.walk(cli) if isinstance(one, click.Group)}


def run(command, **settings):
    return CliRunner().invoke(cli, command.split(), prog_name="pubsub-cluster", **settings)


def test_help_groups_commands_by_task():
    sections = {}
    for paragraph in run("--help", terminal_width=200).stdout.split("\n\n"):
        heading, *lines = paragraph.splitlines()
        sections[heading] = [line.split()[0] for line in lines]
    assert sections["Run a cluster:"] == ["start", "stop", "status"]
    assert sections["Research:"] == ["bench", "reproduce"]
    assert "subscribe" in sections["Rules:"] and "precompile" in sections["Administration:"]


@pytest.mark.parametrize("name", GROUPS)
def test_narrow_help_shows_every_summary_in_full(name):
    group, shown = GROUPS[name], "".join(run(f"{name} --help", terminal_width=50).stdout.split())
    context = click.Context(group)
    for command in group.list_commands(context):
        summary = group.get_command(context, command).help.partition("\n")[0]
        assert command + "".join(summary.split()) in shown


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("help", "Run `pubsub-cluster --help`."),
        ("help publish", "Run `pubsub-cluster publish --help`."),
        ("queue help put", "Run `pubsub-cluster queue put --help`."),
        ("version", "Run `pubsub-cluster --version`."),
        ("logs", "coordinator.log in the data directory"),
        ("delete x1", "Did you mean 'unsubscribe'?"),
        ("queue create mail", "Did you mean 'put'?"),
        ("tune frieze", "Did you mean 'freeze'?"),
        ("xyzzy", "`pubsub-cluster --help` lists the commands."),
    ],
)
def test_unknown_command_gets_a_hint(command, hint):
    result = run(command)
    assert result.exit_code == 2 and hint in result.stderr


def test_synonyms_lead_to_commands_and_are_none_themselves():
    assert set(SYNONYMS.values()) <= COMMANDS.keys() and not SYNONYMS.keys() & COMMANDS.keys()


@pytest.mark.parametrize("url", ["http://127.0.0.1:1", "HTTPS://127.0.0.1:1/v1"])
def test_http_endpoint_is_refused_with_the_remedy(url):
    result = run(f"status --endpoint {url}")
    assert result.exit_code == 1
    assert "do not use the HTTP gateway" in result.stderr and "--listen tcp://HOST:PORT" in result.stderr
    with pytest.raises(CallerError, match="HTTP gateway"):
        Client(url)
