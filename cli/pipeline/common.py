"""The Spark session and reject reporting shared by the ``pipeline`` commands."""

import functools
import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.cli.common import note
from pubsub_cluster.cli.inputs import ENVELOPE_SETTINGS
from pubsub_cluster.pipeline.io.paths import has_scheme

REJECTS_SHOWN_MAX = 20
SETTINGS_KEY = "pubsub_cluster.spark_settings"


class PathOrUri(click.Path):
    """A local path, checked as `click.Path` does, or a URI. Both become text: `pathlib` would alter a URI."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the argument without a trailing slash."""
        if has_scheme(value):
            return re.sub(r"(?<=[^:/])/+$", "", value)
        return str(Path(os.fsdecode(super().convert(value, param, ctx))))


def key_values(ctx: click.Context, param: click.Parameter, given: Sequence[str]) -> dict[str, str]:
    """Convert a repeated ``NAME=VALUE`` option; a click callback."""
    if not all("=" in one[1:] for one in given):
        raise click.BadParameter("write it as NAME=VALUE", ctx, param)
    return dict(one.split("=", 1) for one in given)


def cores_option[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add ``--cores``; the command gets `cores`."""
    return click.option(
        "--cores",
        type=click.IntRange(1),
        help="Parallel tasks of a local Spark session [default: all cores].",
    )(command)


def format_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add ``--format`` and ``--table``; the command gets `form` and `is_table`."""
    formats = click.Choice(["csv", "ndjson", "parquet", "orc", "delta", "iceberg", "hudi"])
    command = click.option(
        "--table", "is_table", is_flag=True, help="The inputs are names in Spark's catalog."
    )(command)
    return click.option("--format", "form", type=formats, help="Input format [default: detected].")(command)


def result_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options that `match` and `stream` pass on unchanged; the command gets them as `shared`."""
    options = {
        "keep": click.option("--keep", multiple=True, metavar="COLUMN[=NAME]", callback=_kept,
                             help="Copy this column of the event into the result; repeatable."),
        "metadata": click.option("--metadata", is_flag=True, help="Add the subscriptions' metadata."),
        "per_event": click.option("--per-event", is_flag=True,
                                  help="Write one row for each event that matched, with arrays of ids."),
        "envelope": click.option("--envelope", **ENVELOPE_SETTINGS),
    }  # fmt: skip

    @functools.wraps(command)
    def run(*args: Any, **given: Any) -> R:
        shared = {name: given.pop(name) for name in options}
        return command(*args, shared=shared, **given)

    for option in reversed(options.values()):
        option(run)
    return run


def _kept(ctx: click.Context, param: click.Parameter, given: Sequence[str]) -> dict[str, str]:
    return {source: name or source for source, _, name in (one.partition("=") for one in given)}


def spark_session(
    cores: int | None, inputs: Sequence[str | Path] = (), defaults: Mapping[str, str] | None = None
) -> Any:
    """Return the session that a command runs in. `inputs` is all that it will read, if that is known.

    `defaults` are Spark settings that suit the command. ``--conf`` overrides them, and a submitted job
    does not get them.

    Raises
    ------
    StartError
        Spark is not installed, or there is no Java.
    """
    from pubsub_cluster.base.errors import StartError

    try:
        from pubsub_cluster.pipeline.spark.session import SUBMITTED_VARIABLES, get_session
    except ImportError as error:
        raise StartError(f"the pipeline needs Spark: {error}", remedy=install_advice("spark")) from None
    ctx = click.get_current_context(silent=True)
    given = None if ctx is None else ctx.meta.get(SETTINGS_KEY)
    if any(name in os.environ for name in SUBMITTED_VARIABLES):
        defaults = None
    return get_session(cores, {**(defaults or {}), **(given or {})}, inputs)


def built_layout(_: click.Context, __: click.Parameter, path: str | None) -> str | None:
    """Refuse the empty folder that a failed build leaves. It would count as a folder without rules."""
    if path is not None and os.path.isdir(path) and not os.listdir(path):
        raise StoreError("this is not a layout folder", seen=path, remedy="Run `pipeline build` first.")
    return path


def print_rejects(rejects: Sequence[Mapping[str, Any]]) -> None:
    """Print the first `REJECTS_SHOWN_MAX` rejects: file, row count, first row and reason."""
    for entry in rejects[:REJECTS_SHOWN_MAX]:
        if "id" in entry:
            place = f" in {entry['file']}" if entry["file"] else ""
            note(f"Invalid rule {entry['id']!r}{place}: {entry['reason']}")
            continue
        place = entry["file"] or "the events"
        first = f", first {entry['first']}" if entry["first"] is not None else ""
        seen = f" ({entry['seen']})" if entry["seen"] is not None else ""
        note(f"Rejected: {place}: {entry['rows']:,} rows{first}: {entry['reason']}{seen}")
