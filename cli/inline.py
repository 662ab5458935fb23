"""JSON that is written on the command line in place of a file name."""

import io
import os
import re
from pathlib import Path
from typing import Any

import click

_JSON_START = re.compile(r'\s*(\{|\[\s*["{\]])')


class InlineJson(io.BytesIO):
    """The text of an argument, which the readers take like an open file."""

    name = "<argument>"

    def __str__(self) -> str:
        """Return what messages show in place of a path."""
        return self.name


def is_inline(argument: str) -> bool:
    """Return whether an argument begins like a JSON object or a list of records, and names no file."""
    return bool(_JSON_START.match(argument)) and not os.path.lexists(argument)


def path_of(source: Path | InlineJson | None) -> Path | None:
    """Return the file that an option names, if it names one."""
    return None if isinstance(source, InlineJson) else source


class FileOrJson(click.ParamType):  # type: ignore[type-arg]  # generic only in recent versions of click
    """Converts inline JSON to `InlineJson`, and any other argument with `otherwise`."""

    name = "file|json"

    def __init__(self, otherwise: click.Path | None = None) -> None:
        self._otherwise = otherwise or click.STRING

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert one argument."""
        if isinstance(value, InlineJson):
            return value
        if isinstance(value, str) and is_inline(value):
            return InlineJson(os.fsencode(value))
        return self._otherwise.convert(value, param, ctx)
