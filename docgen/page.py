"""Write a generated page, or check that it is current."""

import tomllib
from pathlib import Path

import click
import mdformat

STYLE = tomllib.loads((Path(__file__).resolve().parents[1] / ".mdformat.toml").read_text())


def formatted(text: str) -> str:
    """Return Markdown as ``make format`` leaves it, so that it does not undo a generator's work."""
    return mdformat.text(text, options=STYLE, extensions=STYLE["extensions"])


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
    text = formatted(text)
    if "--check" not in arguments:
        page.parent.mkdir(exist_ok=True)
        page.write_text(text, encoding="utf-8")
        return 0
    if page.is_file() and page.read_text(encoding="utf-8") == text:
        return 0
    click.echo(f"{page} is stale: run python -m {module}", err=True)
    return 1
