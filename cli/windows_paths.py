"""Expands wildcards and ``~`` in paths on Windows, whose shells leave that to the program.

click would do so in every argument, and so rewrite rules and events.
"""

import copy
import glob
import os
import re
from typing import Any

import click

from pubsub_cluster.cli.inline import FileOrJson
from pubsub_cluster.system.platforms import SHELL_EXPANDS_PATHS

_PATH_METAVAR = re.compile(r"\b(FILE|PATH|DIR)\b")
_LIKE_A_PATH = re.compile(r"[/\\]|\.[\w*]+$")


def with_expanded_paths(command: click.Command) -> click.Command:
    """Return a command whose paths are expanded before they are converted."""
    if SHELL_EXPANDS_PATHS:
        return command
    command = copy.copy(command)
    command.params = [_expanding(each) if _takes_paths(each) else each for each in command.params]
    return command


def _takes_paths(param: click.Parameter) -> bool:
    return isinstance(param.type, click.Path | FileOrJson) or bool(_PATH_METAVAR.search(param.metavar or ""))


def _expanding(param: click.Parameter) -> click.Parameter:
    def expanded(value: Any) -> list[Any]:
        # Where a rule may stand too, the search `bike*` must not become `bikes.csv`.
        if not isinstance(value, str) or (
            "EXPRESSION" in (param.metavar or "") and not _LIKE_A_PATH.search(value)
        ):
            return [value]
        path = os.path.expanduser(value)
        return [path] if os.path.lexists(path) else sorted(glob.glob(path, recursive=True)) or [path]

    def type_cast_value(ctx: click.Context, value: Any) -> Any:
        if isinstance(value, list | tuple):
            value = tuple(path for each in value for path in expanded(each))
        elif len(paths := expanded(value)) == 1:
            value = paths[0]
        return param.type_cast_value(ctx, value)

    changed = copy.copy(param)
    changed.type_cast_value = type_cast_value  # type: ignore[method-assign]
    return changed
