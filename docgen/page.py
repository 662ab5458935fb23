"""Write a generated page, or check that it is current."""

from __future__ import annotations

from pathlib import Path

import click


def write_or_check(page: Path, text: str, module: str, arguments: list[str]) -> int:
    """Write a generated page, or with ``--check`` compare it; return the exit code.

    Parameters
    ----------
    page : Path
    text : str
        The expected contents.
    module : str
        The generator, named in the message about a stale page.
    arguments : list of str
    """
    if "--check" not in arguments:
        page.parent.mkdir(exist_ok=True)
        page.write_text(text, encoding="utf-8")
        return 0
    if page.is_file() and page.read_text(encoding="utf-8") == text:
        return 0
    click.echo(f"{page} is stale: run python -m {module}", err=True)
    return 1
