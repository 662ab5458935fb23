"""Rule files to subscriptions: files, folders and zip archives, each document loaded whole or refused."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import ExpressionError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Or
from pubsub_cluster.language.syntax.wellformed import check_tree
from pubsub_cluster.sigma_rules.documents import Document, read_documents
from pubsub_cluster.sigma_rules.logsources import LogSource, LogSources, default_logsources
from pubsub_cluster.sigma_rules.modifiers import partial_references

if TYPE_CHECKING:
    from pubsub_cluster.sigma_rules.parsing import Filter


@dataclass(frozen=True, slots=True)
class Rule:
    """One rule that can be loaded.

    Attributes
    ----------
    id : str
        The rule's id, in small letters; the subscription's id.
    title : str
    level : str
        ``informational low medium high critical``, or empty.
    status : str
        ``stable test experimental deprecated unsupported``, or empty.
    tags : tuple of str
        As in the rule, ``attack.t1059.001`` for instance.
    logsource : LogSource
    expression : Expression
        Over normalised events (`pubsub_cluster.sigma_rules`), its log source included.
    where : str
        File, and member within an archive.
    predicate_count : int
        Distinct predicates: what matching the rule costs at most, per event of its log source.
    clause_count : int or None
        Clauses of the normal form; None where they would be many, so that it is a Boolean program.
    """

    id: str
    title: str
    level: str
    status: str
    tags: tuple[str, ...]
    logsource: LogSource
    expression: Expression
    where: str
    predicate_count: int
    clause_count: int | None

    def metadata(self) -> dict[str, Any]:
        """Return the metadata to store with the rule's subscription."""
        return {
            "title": self.title,
            "level": self.level,
            "status": self.status,
            "tags": list(self.tags),
            "logsource": str(self.logsource),
        }


@dataclass(frozen=True, slots=True)
class Unloaded:
    """One document that is not loaded, and why.

    Attributes
    ----------
    where : str
        File, member within an archive, number of the document in a file with several.
    id, title : str
        Empty where it has none, or cannot be read.
    logsource : LogSource
    reason : str
    """

    where: str
    id: str
    title: str
    logsource: LogSource
    reason: str


@dataclass(frozen=True, slots=True)
class RuleSet:
    """The outcome of loading each document, in file order.

    Attributes
    ----------
    rules : tuple of Rule
        Loaded; their ids are distinct.
    refused : tuple of Unloaded
        Cannot be read or expressed.
    not_applicable : tuple of Unloaded
        Good rules whose log source the table does not have.
    warnings : tuple of str
        Metadata outside the specification, and filters that apply to no rule or have no ``not``.
    """

    rules: tuple[Rule, ...]
    refused: tuple[Unloaded, ...]
    not_applicable: tuple[Unloaded, ...]
    warnings: tuple[str, ...] = ()


def load_rules(
    paths: Iterable[Path | str],
    logsources: LogSources | None = None,
    limits: Limits = DEFAULT_LIMITS,
    *,
    pipelines: Sequence[Path] = (),
    computed_fields: bool = False,
) -> RuleSet:
    """Read rules.

    Parameters
    ----------
    paths : iterable of path
        Rule files, folders (searched for ``*.yml`` and ``*.yaml``, sorted by name) and zip archives.
    logsources : LogSources, optional
        None: the package's own table; `LogSources.extended` adds a user's file.
    limits : Limits
        Of the cluster or engine that the rules are for.
    pipelines : sequence of Path
        pySigma processing pipelines to apply to every rule.
    computed_fields : bool
        Accept rules that need a normaliser made for them (`modifiers.PartialReference`).

    Returns
    -------
    RuleSet
        Every document, except a valid filter, is in one of its three lists.

    Raises
    ------
    ImportError
        pySigma is not installed (the extra ``sigma``).
    OSError
        A path does not exist or cannot be read.
    """
    table = default_logsources() if logsources is None else logsources
    reading = _RuleLoader(table, limits, pipelines, computed_fields)
    documents = list(read_documents(paths))
    for document in filter(_is_filter, documents):
        reading.take(document, reading.take_filter)
    for document in documents:
        if not _is_filter(document):
            reading.take(document, reading.take_rule)
    unused = [
        f"{each.where}: the filter applies to no rule: check its `rules` and `logsource`"
        for each in reading.filters
        if not each.is_used
    ]
    return RuleSet(
        tuple(reading.rules),
        tuple(reading.refused),
        tuple(reading.not_applicable),
        (*unused, *reading.warnings),
    )


def _is_filter(document: Document) -> bool:
    return isinstance(document.body, dict) and "filter" in document.body


class _RuleLoader:
    """Sorts documents into loaded, rejected and not applicable rules."""

    def __init__(
        self, logsources: LogSources, limits: Limits, pipelines: Sequence[Path], computed_fields: bool
    ) -> None:
        from pubsub_cluster.sigma_rules.parsing import read_pipelines

        self.pipeline = read_pipelines(pipelines)
        self.computed_fields = computed_fields
        self.filters: list[Filter] = []
        self.warnings: list[str] = []
        self.logsources = logsources
        self.limits = limits
        self.rules: list[Rule] = []
        self.refused: list[Unloaded] = []
        self.not_applicable: list[Unloaded] = []
        self.where_of_id: dict[str, str] = {}

    def take(self, document: Document, read: Callable[[Document, dict[str, Any]], None]) -> None:
        """Read a document, and refuse it if that fails."""
        from sigma.exceptions import SigmaError

        body = document.body
        if not isinstance(body, dict):
            self.refuse(document, document.problem or "the document is not a rule: expected a YAML mapping")
            return
        try:
            read(document, body)
        except PubSubError as error:
            self.refuse(document, str(error))
        except SigmaError as error:
            self.refuse(document, f"the parser refuses it: {error}")
        except RecursionError:
            self.refuse(document, "it is nested too deeply for the parser")
        except Exception as error:  # a parser failure rejects only this document
            self.refuse(document, f"the parser fails on it: {type(error).__name__}: {error}")

    def take_filter(self, document: Document, body: dict[str, Any]) -> None:
        """Keep a filter for the rules that are read later, or raise."""
        from pubsub_cluster.sigma_rules.parsing import parse_filter

        self.filters.append(found := parse_filter(body, document.where, self.limits, self.pipeline.vars))
        if not found.excludes:
            self.warnings.append(
                f"{document.where}: the filter's rules report only the events that it selects. "
                "To leave those out instead, put `not` before its condition"
            )

    def take_rule(self, document: Document, body: dict[str, Any]) -> None:
        """Read a rule whole, or raise."""
        from pubsub_cluster.sigma_rules.expressions import detection_expression
        from pubsub_cluster.sigma_rules.parsing import parse_rule

        for kind, what in _NO_RULES.items():
            if kind in body:
                raise ExpressionError(what, seen=kind)
        parsed = parse_rule(body, self.limits, self.pipeline.vars)
        rule_id = str(parsed.id or body.get("id") or "").lower() or document.where
        for each in self.filters:
            each.apply(parsed, rule_id)
        source = LogSource(parsed.logsource.product, parsed.logsource.category, parsed.logsource.service)
        self.pipeline.apply(parsed)
        changed = LogSource(parsed.logsource.product, parsed.logsource.category, parsed.logsource.service)
        if changed != source and self.logsources.expression_of(changed) is not None:
            source = changed
        detection = detection_expression(parsed, self.limits)
        if not self.computed_fields and _reads_computed_field(detection):
            raise ExpressionError(
                "in a cluster, `fieldref` can only compare whole values", remedy="Run the rule with `match`."
            )
        is_meant = self.logsources.expression_of(source)
        expression = detection if is_meant is None else _both(is_meant, detection)
        check_tree(expression, self.limits)
        form = normalise(expression, limits=self.limits)  # compiles every pattern
        other = self.where_of_id.get(rule_id)
        if other is not None:
            raise ExpressionError("another rule has this id", seen=rule_id, remedy=f"It is in {other}.")
        self.where_of_id[rule_id] = document.where
        self.warnings += [f"{document.where}: {parsed.title}: {error}" for error in parsed.errors]
        if is_meant is None:
            reason = f"no mapping for its log source: {source}"
            self.not_applicable.append(Unloaded(document.where, rule_id, parsed.title, source, reason))
            return
        self.rules.append(
            Rule(
                id=rule_id,
                title=parsed.title,
                level=getattr(parsed.level, "name", "").lower(),
                status=str(body.get("status") or "").lower(),
                tags=tuple(map(str, tags)) if isinstance(tags := body.get("tags"), list) else (),
                logsource=source,
                expression=expression,
                where=document.where,
                predicate_count=len(form.predicates),
                clause_count=None if form.clauses is None else len(form.clauses),
            )
        )

    def refuse(self, document: Document, reason: str) -> None:
        """Record a rejected document with whatever details can be read from it."""
        body = document.body if isinstance(document.body, dict) else {}
        said = body.get("logsource")
        texts = (
            [
                value if isinstance(value := said.get(name), str) else None
                for name in ("product", "category", "service")
            ]
            if isinstance(said, dict)
            else []
        )
        self.refused.append(
            Unloaded(
                document.where,
                str(body.get("id") or ""),
                str(body.get("title") or ""),
                LogSource(*texts),
                " ".join(reason.split()),
            )
        )


_NO_RULES = {
    "correlation": "correlation rules are not supported: a subscription sees one event at a time, so the "
    "rules it refers to report each event",
    "action": "legacy rule collections are not supported",
}


def _reads_computed_field(node: Expression) -> bool:
    if isinstance(node, Atom):
        return bool(partial_references([node.attribute or ""]))
    if isinstance(node, Not):
        return _reads_computed_field(node.child)
    return isinstance(node, And | Or) and any(map(_reads_computed_field, node.children))


def _both(one: Expression, other: Expression) -> Expression:
    parts = [part for test in (one, other) for part in (test.children if isinstance(test, And) else (test,))]
    return parts[0] if len(parts) == 1 else And(tuple(parts))
