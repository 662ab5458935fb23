"""The top-level `pubsub-cluster` group. Register new commands in `SECTIONS`.

Commands are imported on use. ``--help`` imports them all, so their modules must import Numba, NumPy and
matplotlib only inside functions.
"""

import importlib
import warnings
from collections.abc import Iterable, Mapping
from typing import Any

import click

from pubsub_cluster.base.user_warnings import EventValueWarning, PubSubWarning
from pubsub_cluster.cli.common import (
    DATA_DIR_DEFAULT,
    EXIT_INTERRUPTED,
    LOG_NAME,
    discard_stdout,
    note,
    reported_os_error,
    reporting,
)
from pubsub_cluster.cli.groups import CommandGroup
from pubsub_cluster.system.log_setup import printable
from pubsub_cluster.system.streams import write_utf8

SECTIONS = {
    "Get started": {
        "demo": "pubsub_cluster.cli.demo.command:demo",
        "doctor": "pubsub_cluster.cli.cluster.doctor:doctor",
        "manual": "pubsub_cluster.cli.manual:manual",
    },
    "Run a cluster": {
        "start": "pubsub_cluster.cli.cluster.start:start",
        "stop": "pubsub_cluster.cli.cluster.stop:stop",
        "status": "pubsub_cluster.cli.cluster.status:status",
    },
    "Rules": {
        "subscribe": "pubsub_cluster.cli.data.subscriptions:subscribe",
        "update": "pubsub_cluster.cli.data.subscriptions:update",
        "erase": "pubsub_cluster.cli.data.subscriptions:erase",
        "pause": "pubsub_cluster.cli.data.subscriptions:pause",
        "resume": "pubsub_cluster.cli.data.subscriptions:resume",
        "unsubscribe": "pubsub_cluster.cli.data.subscriptions:unsubscribe",
        "load": "pubsub_cluster.cli.data.load:load",
        "apply": "pubsub_cluster.cli.data.apply:apply",
        "sets": "pubsub_cluster.cli.data.apply:sets",
        "list": "pubsub_cluster.cli.data.listing:list_",
        "check": "pubsub_cluster.cli.rules.check:check",
        "explain": "pubsub_cluster.cli.rules.explain:explain",
    },
    "Events and notifications": {
        "publish": "pubsub_cluster.cli.data.publish:publish",
        "match": "pubsub_cluster.cli.rules.match:match",
        "listen": "pubsub_cluster.cli.data.listen:listen",
        "forget": "pubsub_cluster.cli.data.listen:forget",
        "queue": "pubsub_cluster.cli.data.queues:queue",
        "bridge": "pubsub_cluster.cli.data.bridge:bridge",
        "pipeline": "pubsub_cluster.cli.pipeline.command:pipeline",
    },
    "Administration": {
        "stats": "pubsub_cluster.cli.cluster.stats:stats",
        "schema": "pubsub_cluster.cli.cluster.schema:schema",
        "resize": "pubsub_cluster.cli.cluster.resize:resize",
        "tune": "pubsub_cluster.cli.cluster.tune:tune",
        "account": "pubsub_cluster.cli.cluster.accounts:account",
        "login": "pubsub_cluster.cli.cluster.login:login",
        "quota": "pubsub_cluster.cli.cluster.accounts:quota",
        "backup": "pubsub_cluster.cli.cluster.backup:backup",
        "restore": "pubsub_cluster.cli.cluster.backup:restore",
        "scrub": "pubsub_cluster.cli.cluster.backup:scrub",
        "verify": "pubsub_cluster.cli.cluster.backup:verify",
        "precompile": "pubsub_cluster.cli.cluster.precompile:precompile",
    },
    "Research": {
        "bench": "pubsub_cluster.cli.bench:bench",
        "reproduce": "pubsub_cluster.cli.reproduce:reproduce",
    },
}
COMMANDS = {name: place for section in SECTIONS.values() for name, place in section.items()}
SYNONYMS = {
    **dict.fromkeys(("run", "serve", "up"), "start"),
    **dict.fromkeys(("shutdown", "kill", "down"), "stop"),
    **dict.fromkeys(("info", "health", "ps"), "status"),
    **dict.fromkeys(("add", "create"), "subscribe"),
    **dict.fromkeys(("delete", "remove", "rm"), "unsubscribe"),
    "import": "load",
    **dict.fromkeys(("deploy", "sync", "plan", "diff"), "apply"),
    "disable": "pause",
    "enable": "resume",
    **dict.fromkeys(("ls", "get", "show", "export"), "list"),
    **dict.fromkeys(("test", "lint", "validate"), "check"),
    **dict.fromkeys(("send", "emit", "produce"), "publish"),
    **dict.fromkeys(("consume", "receive", "tail", "watch"), "listen"),
    **dict.fromkeys(("docs", "man"), "manual"),
    "webhook": "queue",
    "console": "login",
}
HINTS = {
    "version": "Run `pubsub-cluster --version`.",
    "restart": "Run `pubsub-cluster stop`, then `pubsub-cluster start`.",
    **dict.fromkeys(
        ("log", "logs"),
        f"After `start --detach` the log is {LOG_NAME} in the data directory ({DATA_DIR_DEFAULT}); "
        "otherwise it goes to standard error.",
    ),
}
EPILOG = "Every command takes --json and has an example in its help. `manual` prints the docs/ pages."


class LazyGroup(CommandGroup):
    """A group that finds its commands by name in `COMMANDS`, in that order."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the command names in the order of `COMMANDS`."""
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import the module of one command."""
        place = COMMANDS.get(cmd_name)
        if place is None:
            return None
        module_name, _, attribute = place.partition(":")
        found: click.Command = getattr(importlib.import_module(module_name), attribute)
        return found

    def sections(self, ctx: click.Context) -> Mapping[str, Iterable[str]]:
        """Group the commands by task."""
        return SECTIONS

    def hint(self, ctx: click.Context, word: str, rest: list[str]) -> str:
        """Also answer guesses for which there is no command."""
        return HINTS.get(word) or super().hint(ctx, word, rest)

    def make_context(self, *args: Any, **extra: Any) -> click.Context:
        """Read the command line; help and version are printed here, before there is a command."""
        try:
            return super().make_context(*args, **extra)
        except BrokenPipeError:  # their reader has gone (`| head`)
            discard_stdout()
            raise click.exceptions.Exit(0) from None
        except KeyboardInterrupt:  # click would print an empty line first
            raise click.Abort from None

    def invoke(self, ctx: click.Context) -> Any:
        """Run a command with uniform error reporting."""
        # Commands print findings themselves, with file names and line numbers.
        with reporting(ctx), warnings.catch_warnings(action="ignore", category=PubSubWarning):
            warnings.simplefilter("always", EventValueWarning)
            warnings.showwarning = lambda message, *_, **__: note(f"Warning: {message}")
            return super().invoke(ctx)


@click.group(
    cls=LazyGroup, synonyms=SYNONYMS, epilog=EPILOG, context_settings={"help_option_names": ["-h", "--help"]}
)
@click.version_option(package_name="pubsub-cluster", prog_name="pubsub-cluster")
def cli() -> None:
    """Content-based publish/subscribe matching on one host.

    Subscriptions are Boolean expressions over event attributes. Publishing an event returns the
    subscriptions that it matches and notifies their owners.

    \b
    A first session:
      pubsub-cluster doctor
      pubsub-cluster start --detach
      pubsub-cluster subscribe 'price > 100 AND symbol = "ABC"' --owner me
      pubsub-cluster publish '{"symbol": "ABC", "price": 120}'
      pubsub-cluster stop
    """


def run() -> int:
    """Run the command line of this process and return the exit code."""
    write_utf8()
    try:
        code = cli.main(prog_name="pubsub-cluster", standalone_mode=False, windows_expand_args=False)
    except click.Abort:
        note("Stopped.")
        return EXIT_INTERRUPTED
    except click.ClickException as error:
        if type(error) in (click.UsageError, click.BadParameter, click.NoSuchOption):  # they quote arguments
            vars(error)["message"] = printable(error.message)
        error.show()
        return error.exit_code
    except OSError as error:  # from printing the help or the version
        reported = reported_os_error(error)
        reported.show()
        return reported.exit_code
    return code if isinstance(code, int) else 0
