"""Options and messages of the commands that read Sigma rules."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import note
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.system.log_setup import printable

if TYPE_CHECKING:
    from pubsub_cluster.file_matching.event_form import EventForm
    from pubsub_cluster.language.schema import Schema
    from pubsub_cluster.sigma_rules.logsources import LogSource, LogSources

SHOWN_MAX = 20


def sigma_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--logsource`` and ``--pipeline``."""
    for option in (
        click.option("--pipeline", "pipelines", multiple=True,
                     type=click.Path(path_type=Path, exists=True, dir_okay=False),
                     help="pySigma processing pipeline (YAML) to apply to the rules; repeatable."),
        click.option("--logsource", "assumed", multiple=True, metavar="NAME",
                     help="Take every event to be of this Sigma log source, such as cisco/aaa; repeatable."),
    ):  # fmt: skip
        command = option(command)
    return command


def logsource_table(file: Path | None, assumed: Sequence[str] = ()) -> LogSources:
    """Return the built-in log sources, changed by ``--logsources`` and ``--logsource``."""
    from pubsub_cluster.sigma_rules.logsources import default_logsources

    table = default_logsources().assuming(assumed)
    return table if file is None else table.extended(file)


def sigma_form(
    renamed: dict[str, str], logsources_file: Path | None, schema: Schema | None = None
) -> EventForm:
    """Return the event normalisation for Sigma rules under `schema`."""
    from pubsub_cluster.file_matching.event_form import EventForm
    from pubsub_cluster.language.schema import EMPTY_SCHEMA
    from pubsub_cluster.sigma_rules.events import Normaliser

    table = logsource_table(logsources_file)
    return EventForm(Normaliser(table.aliases, objects=None), renamed, schema=schema or EMPTY_SCHEMA)


def check_assumed(table: LogSources, sources: Iterable[LogSource]) -> None:
    """Refuse a ``--logsource`` that neither the table nor a rule has: it would select the wrong rules."""
    import difflib

    names = sorted({*table.undetectable, *(source.name.lower() for source in {*table.where, *sources})})
    for name in map(str.lower, table.assumed):
        if name not in names:
            near = [each for each in names if name in each.split("/")] or difflib.get_close_matches(
                name, names
            )
            advice = f"Similar: {', '.join(near[:SHOWN_MAX])}." if near else "Write product/category/service."
            raise click.BadParameter(
                printable(f"unknown log source {name!r}. {advice}"), param_hint="--logsource"
            )


def note_some(kind: str, messages: Sequence[str]) -> None:
    """Print the first messages of a kind, with control characters escaped."""
    for message in messages[:SHOWN_MAX]:
        note(f"{kind}: {message}")
    if len(messages) > SHOWN_MAX:
        note(f"{kind}: {len(messages) - SHOWN_MAX:,} more rules.")


def note_unused_sources(table: LogSources, sources: Iterable[LogSource]) -> None:
    """Name the log sources of the rules that are not used."""
    counts = Counter(sources)
    if names := sorted(source.name for source in counts if source.name in table.undetectable):
        note(f"Rules for these log sources are used only with --logsource: {', '.join(names)}.")
    unknown = []
    for source, count in counts.most_common():
        if source.name not in table.undetectable:
            near = table.nearest_name(source)
            advice = (
                f"Did you mean {near}?" if near else "Use --logsource, or define it with --logsources FILE."
            )
            unknown.append(f"{counted(count, 'rule')} for the unknown log source {source.name}. {advice}")
    note_some("Not used", unknown)
