"""Loads the rules for matching log files, from Sigma files or subscription files.

A `RuleBook` holds only one kind, because Sigma rules need normalised events and subscriptions do not.
"""

import io
import re
import zipfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import IO, Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import CallerError, ExpressionError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.file_matching.event_form import EventForm
from pubsub_cluster.language.dialects import dialect_of
from pubsub_cluster.language.dialects.exports import is_filter_criteria
from pubsub_cluster.language.expression import And, Expression
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.record import NAME_KEYS, SubscriptionRecord, record_of
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.readers import BadLine, ReadOptions, SubscriptionReader
from pubsub_cluster.readers.blocks import OnNote
from pubsub_cluster.readers.containers import UNREADABLE
from pubsub_cluster.readers.csv_dialect import SAMPLE_SIZE_BYTES
from pubsub_cluster.readers.encodings import encoding_of
from pubsub_cluster.readers.rules.file_kinds import YAML_SUFFIXES, is_sigma_text
from pubsub_cluster.registry.clear_conditions import ClearConditions
from pubsub_cluster.sigma_rules.events import Normaliser
from pubsub_cluster.sigma_rules.logsources import LogSource, default_logsources

LEVELS = ("critical", "high", "medium", "low", "informational")
"""The most urgent first."""
UNBOUNDED = (None, None)


class BookRule(NamedTuple):
    """A rule's descriptive fields and validity window.

    Attributes
    ----------
    id, title : str
    level : str
        One of `LEVELS`, or empty.
    tags : tuple of str
    where : str
        File and place in it.
    window : (int or None, int or None)
        It is valid from the first to before the second, microseconds since the epoch; None: unbounded.
    logsource : LogSource
    dialect, owner, metadata : optional
        Of a subscription.
    enabled : bool
        False for a paused subscription.
    """

    id: str
    title: str
    level: str
    tags: tuple[str, ...]
    where: str
    window: tuple[int | None, int | None] = UNBOUNDED
    logsource: LogSource = LogSource()
    dialect: str | None = None
    owner: str | None = None
    metadata: dict[str, Any] | None = None
    enabled: bool = True

    def is_valid_at(self, now_us: int) -> bool:
        """Return whether the rule is valid at `now_us`, in microseconds since the epoch."""
        return is_valid_at(self.window, now_us)


class Refusal(NamedTuple):
    """A rule that is not used.

    Attributes
    ----------
    where, title, reason : str
    logsource : LogSource
    """

    where: str
    title: str
    reason: str
    logsource: LogSource = LogSource()


@dataclass(slots=True)
class RuleBook:
    """The rules of a run.

    Attributes
    ----------
    rules : list of BookRule
    expressions : list of Expression
        By the same positions.
    refused : list of Refusal
        Cannot be read or expressed.
    not_applicable : list of Refusal
        Good rules for other logs.
    is_sigma : bool
    warnings : tuple of str
    """

    rules: list[BookRule]
    expressions: list[Expression]
    refused: list[Refusal]
    not_applicable: list[Refusal]
    is_sigma: bool
    schema: Schema = EMPTY_SCHEMA
    findings: list[tuple[str, int, Sequence[Finding]]] = field(default_factory=list)  # by path and line
    warnings: tuple[str, ...] = ()

    @property
    def is_sns(self) -> bool:
        """Whether the rules are all SNS policies, so that SNS messages should be decoded for them."""
        return {rule.dialect for rule in self.rules} == {"sns"}

    @property
    def has_filter_criteria(self) -> bool:
        """Whether a rule is a filter of Lambda or Pipes, so that their deliveries should be decoded."""
        return any(is_filter_criteria(rule.metadata) for rule in self.rules)

    def form(self, renamed: dict[str, str], logsources: Any = None) -> EventForm:
        """Return the form of events that the rules are written for.

        Parameters
        ----------
        renamed : dict of str to str
        logsources : LogSources, optional
            The table whose aliases hold; the package's own by default.
        """
        if not self.is_sigma:
            return EventForm(None, renamed, schema=self.schema)
        from pubsub_cluster.file_matching.projection import atoms_of

        read = {
            name
            for atom in atoms_of(And(tuple(self.expressions)))
            for name in (atom.attribute, atom.other)
            if name
        }
        objects = frozenset(read)
        table = logsources or default_logsources()
        read.update(*table.where.values(), *(each for some in table.alternatives.values() for each in some))
        return EventForm(Normaliser(table.aliases, read, objects), renamed)

    def without(self, position: int, error: PubSubError) -> None:
        """Move a rule to the refused ones: the engine does not take it."""
        rule = self.rules.pop(position)
        del self.expressions[position]
        self.refused.append(Refusal(rule.where, rule.title, str(error)))

    def at_least(self, level: str) -> RuleBook:
        """Return the book without the rules below a level; a rule without a level is below all."""
        wanted = LEVELS[: LEVELS.index(level) + 1]
        return self.only([i for i, rule in enumerate(self.rules) if rule.level in wanted])

    def valid_at(self, now_us: int) -> RuleBook:
        """Return the book without the rules that are not valid at a time, microseconds since the epoch."""
        return self.only([i for i, rule in enumerate(self.rules) if rule.is_valid_at(now_us)])

    def without_paused(self) -> RuleBook:
        """Return the book without the paused rules."""
        return self.only([i for i, rule in enumerate(self.rules) if rule.enabled])

    def only(self, kept: list[int]) -> RuleBook:
        """Return the book with the rules at some positions."""
        return RuleBook(
            [self.rules[i] for i in kept],
            [self.expressions[i] for i in kept],
            self.refused,
            self.not_applicable,
            self.is_sigma,
            self.schema,
            warnings=self.warnings,
        )


def is_valid_at(window: tuple[int | None, int | None], now_us: int) -> bool:
    """Return whether `now_us` is within the window; a bound of None is unbounded."""
    begin, end = window
    return (begin is None or begin <= now_us) and (end is None or now_us < end)


def level_rank(level: str) -> int:
    """Return the place of a level in `LEVELS`; after all of them for none."""
    return LEVELS.index(level) if level in LEVELS else len(LEVELS)


def is_sigma(path: Path | IO[bytes]) -> bool:
    """Return whether a path is a Sigma file, or a folder or zip archive with one or with nothing."""
    if not isinstance(path, Path):
        return False
    try:
        if path.is_dir() or path.suffix.lower() != ".zip":
            files = [each for each in path.rglob("*") if each.is_file()] if path.is_dir() else [path]
            return not files or any(_is_sigma_file(each.name, partial(io.FileIO, each)) for each in files)
        with zipfile.ZipFile(path) as archive:
            names = archive.namelist()
            return not names or any(_is_sigma_file(name, partial(archive.open, name)) for name in names)
    except UNREADABLE:
        return True


def _is_sigma_file(name: str, open_file: Callable[[], IO[bytes]]) -> bool:
    if not name.lower().endswith(YAML_SUFFIXES):
        return False
    with open_file() as file:
        head = file.read(SAMPLE_SIZE_BYTES)
    head = head.decode(encoding_of(head), errors="replace").lstrip("\ufeff").encode()
    is_incomplete = re.match(rb"title: *[^\s\[{]", head) is not None and b"expr:" not in head
    return is_incomplete or is_sigma_text(head)


def _is_broken_yaml(path: Path | IO[bytes]) -> bool:
    """Return whether a path is a YAML file without a subscription, which may be a damaged Sigma rule."""
    if not isinstance(path, Path) or path.suffix.lower() not in YAML_SUFFIXES:
        return False
    return not _subscription_book([path], DEFAULT_LIMITS, EMPTY_SCHEMA, lambda _: None, None).rules


def read_book(
    paths: Sequence[Path | IO[bytes]],
    logsources: Any = None,
    limits: Limits = DEFAULT_LIMITS,
    schema: Schema = EMPTY_SCHEMA,
    on_note: OnNote | None = None,
    pipelines: Sequence[Path] = (),
    dialect: str | None = None,
    event_options: ReadOptions | None = None,
) -> RuleBook:
    """Read the rules of some files.

    Parameters
    ----------
    paths : sequence of Path or binary file
        All of Sigma, or all subscription files.
    logsources : LogSources, optional
        Of Sigma rules.
    limits : Limits
    pipelines : sequence of Path
        Of Sigma rules.
    dialect : str, optional
        Of subscriptions that name none.
    event_options : ReadOptions, optional
        As for `SubscriptionReader`.

    Raises
    ------
    ExpressionError
        The paths are of both kinds.
    ImportError
        Sigma rules, and pySigma is not installed.
    """
    others = [path for path in paths if not is_sigma(path)]
    if len(others) == len(paths):
        return _subscription_book(paths, limits, schema, on_note, dialect, event_options)
    if not all(map(_is_broken_yaml, others)):
        raise ExpressionError(
            "Sigma rules and subscriptions cannot be matched in one run",
            seen=[str(path) for path in paths],
            remedy="Run them separately: Sigma rules need normalised events, and subscriptions need the "
            "originals.",
        )
    return _sigma_book([path for path in paths if isinstance(path, Path)], logsources, limits, pipelines)


def _sigma_book(
    paths: Sequence[Path], logsources: Any, limits: Limits, pipelines: Sequence[Path]
) -> RuleBook:
    from pubsub_cluster.sigma_rules.cache import cached_rules

    found = cached_rules(paths, logsources or default_logsources(), limits, pipelines)
    rules = [
        BookRule(each.id, each.title, each.level, each.tags, each.where, logsource=each.logsource)
        for each in found.rules
    ]
    return RuleBook(
        rules,
        [each.expression for each in found.rules],
        [Refusal(each.where, each.title, each.reason, each.logsource) for each in found.refused],
        [Refusal(each.where, each.title, each.reason, each.logsource) for each in found.not_applicable],
        True,
        warnings=found.warnings,
    )


def _subscription_book(
    paths: Sequence[Path | IO[bytes]],
    limits: Limits,
    schema: Schema,
    on_note: OnNote | None,
    dialect: str | None,
    event_options: ReadOptions | None = None,
) -> RuleBook:
    book = RuleBook([], [], [], [], False, schema)

    def on_bad(bad: BadLine) -> None:
        book.refused.append(Refusal(bad._replace(path="").place, "", str(bad.error)))

    known: set[str] = set()
    compiler, linter = ExpressionReader(schema, limits), Linter(schema)
    conditions = ClearConditions(linter)
    reader = SubscriptionReader(
        paths, on_bad=on_bad, on_note=on_note, dialect=dialect, event_options=event_options
    )
    for block, number, item in reader.items():
        where = f"{block.file}:{number}"
        if where in known:  # files of the same name in two folders
            where = f"{block.path}:{number}"
        try:
            expression = item["expr"]
            record, findings = _record(item, limits)
            tree = expression_from_any(expression, limits, schema)
            rule_id = str(item.get("id") or where)
            findings += conditions.check(record.clear_when, compiler.form_of)
            window = record.valid_from, record.valid_until
            if rule_id in known:
                raise ExpressionError("a rule with this id already exists", seen=rule_id)
            encoded = msgspec.json.encode(expression)
            if findings := [*findings, *linter.check(compiler.form_of(encoded), encoded, *window)]:
                book.findings.append((block.path, number, findings))
        except PubSubError as error:
            book.refused.append(Refusal(where, str(item.get("id", "")), str(error)))
            continue
        known.add(rule_id)
        rule = BookRule(
            rule_id, rule_id, "", (), where, window, dialect=dialect_of(expression), enabled=record.enabled
        )
        book.rules.append(_with_details(rule, item))
        book.expressions.append(tree)
    return book


def _record(item: dict[str, Any], limits: Limits) -> tuple[SubscriptionRecord, list[Finding]]:
    """Validate an item. An invalid id, owner or metadata only gives a warning: matching needs none."""
    try:
        return record_of(item, limits), []
    except CallerError as error:
        needed = {key: value for key, value in item.items() if key not in (*NAME_KEYS, "metadata")}
        warning = Finding("not_loadable", f"the rule is used here, but `load` would refuse it: {error}")
    return record_of(needed, limits), [warning]


def _with_details(rule: BookRule, item: dict[str, Any]) -> BookRule:
    """Add the owner and metadata. Matching needs neither, so one of the wrong type is left out."""
    owner, metadata = item.get("owner"), item.get("metadata")
    return rule._replace(
        owner=owner if isinstance(owner, str) else None,
        metadata=metadata if isinstance(metadata, dict) else None,
    )
