"""The base of every command group: complete help lines, and a hint for an unknown command."""

import difflib
import inspect
from collections.abc import Iterable, Mapping
from typing import Any

import click

from pubsub_cluster.cli.windows_paths import with_expanded_paths

SIMILARITY_MIN = 0.7
"""Accepts a typing error, but not `logs` for `login` or `version` for `verify`."""


class CommandGroup(click.Group):
    """A group of commands.

    Parameters
    ----------
    synonyms : mapping of str to str, optional
        For words that users guess, the command to suggest.
    """

    def __init__(self, *args: Any, synonyms: Mapping[str, str] | None = None, **settings: Any) -> None:
        super().__init__(*args, **settings)
        self._synonyms = synonyms or {}

    def sections(self, ctx: click.Context) -> Mapping[str, Iterable[str]]:
        """Return the command names under each heading of the help."""
        return {"Commands": self.list_commands(ctx)}

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands with their summaries, which wrap where click would cut them off."""
        name_width = max(map(len, self.list_commands(ctx)))
        for heading, names in self.sections(ctx).items():
            rows = [(name.ljust(name_width), _summary(self.get_command(ctx, name))) for name in names]
            with formatter.section(heading):
                formatter.write_dl(rows)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command, or fail with a hint."""
        is_word = bool(args) and not args[0].startswith("-")
        if is_word and not ctx.resilient_parsing and args[0] not in self.list_commands(ctx):
            ctx.fail(f"No such command {args[0]!r}. {self.hint(ctx, args[0], args[1:])}")
        name, command, rest = super().resolve_command(ctx, args)
        return name, command and with_expanded_paths(command), rest

    def hint(self, ctx: click.Context, word: str, rest: list[str]) -> str:
        """Return what to try instead of the unknown command `word`, which `rest` follows."""
        names = self.list_commands(ctx)
        if word == "help":
            topic = [name for name in rest[:1] if name in names]
            return f"Run `{' '.join([ctx.command_path, *topic])} --help`."
        similar = difflib.get_close_matches(word, names, n=1, cutoff=SIMILARITY_MIN)
        if meant := self._synonyms.get(word) or next(iter(similar), None):
            return f"Did you mean {meant!r}?"
        return f"`{ctx.command_path} --help` lists the commands."


def _summary(command: click.Command | None) -> str:
    """Return the first paragraph of a command's help."""
    text = inspect.cleandoc(command.help or "") if command else ""
    return " ".join(text.partition("\n\n")[0].split())
