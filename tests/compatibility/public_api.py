"""The public API as a set of lines, each a promise that later versions must keep."""

from __future__ import annotations

import importlib
import inspect
from collections.abc import Iterator
from typing import Any

import click

import pubsub_cluster
from pubsub_cluster.cli.main import cli
from pubsub_cluster.language import errors  # the released path, so that this runs on every release

REQUIRES = " requires "
"""Marks a required argument. Such a line may be removed, but not added to a released name."""

DOCUMENTED = [
    *(f"client.{name}" for name in ("Listener", "DurableListener", "AsyncListener", "AsyncDurableListener")),
    *(f"pipeline.match.{name}" for name in ("match", "match_events", "match_files")),
    *(f"pipeline.results.{name}" for name in ("matches", "rejects", "write_result")),
    "algorithms.registry.make_matcher",
    "client.AsyncPending",
    "client.KEEP",
    "client.QueueItem",
    "client.QueueItems",
    *(f"pipeline.{name}" for name in ("RuleFiles", "RuleTable", "RunningCluster", "match_stream")),
    *(f"pipeline.{name}" for name in ("arriving_files", "arriving_messages", "match_events", "match_files")),
    "pipeline.build.job.build",
    "pipeline.spark.session.get_session",
    "readers.Format",
    "readers.register_format",
    "pipeline.source.register",
    "pipeline.stream.arriving_files",
    "pipeline.stream.arriving_messages",
    "pipeline.stream.match_stream",
    "language.limits.Limits",
    "language.text_form.parse_text",
]


def describe() -> set[str]:
    """Return the lines of the installed version."""
    lines = set(_command("pubsub-cluster", cli))
    for name in (*pubsub_cluster.__all__, *DOCUMENTED):
        module, _, attribute = f"pubsub_cluster.{name}".rpartition(".")
        value = getattr(importlib.import_module(module), attribute, None)
        if value is None:  # newer than the release that is being recorded
            continue
        lines.update(_signature(name, value))
        for base in getattr(value, "__mro__", ()):
            if base.__module__.startswith("pubsub_cluster"):
                for member in (member for member in vars(base) if not member.startswith("_")):
                    lines.update(_signature(f"{name}.{member}", getattr(value, member)))
    for name, value in inspect.getmembers(errors, inspect.isclass):
        if issubclass(value, errors.PubSubError):
            lines.add(f"{name} has code {value.code}")
    return lines


def _signature(name: str, value: Any) -> Iterator[str]:
    yield name
    if not callable(value) or Warning in getattr(value, "__mro__", ()):
        return
    parameters = [one for one in inspect.signature(value).parameters.values() if one.name != "self"]
    for position, one in enumerate(parameters):
        yield f"{name} takes {one.name}"
        if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD):
            yield f"{name} takes {one.name} at {position}"
        if isinstance(one.default, int | float | str | None):
            yield f"{name} takes {one.name} = {one.default!r}"
        elif one.default is one.empty and one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            yield f"{name}{REQUIRES}{one.name}"


def _command(name: str, command: click.Command) -> Iterator[str]:
    yield name
    for one in command.params:
        yield from (f"{name} takes {spelling}" for spelling in (*one.opts, *one.secondary_opts))
        yield from (f"{name} takes {one.opts[0]} {choice}" for choice in getattr(one.type, "choices", ()))
        if one.required:
            yield f"{name}{REQUIRES}{one.opts[0]}"
    if isinstance(command, click.Group):
        context = click.Context(command)
        for word in command.list_commands(context):
            if (child := command.get_command(context, word)) is not None:
                yield from _command(f"{name} {word}", child)
