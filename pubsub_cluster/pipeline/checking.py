"""Checks rules against the columns of a DataFrame, so that problems show before a job runs.

Only the DataFrame's schema is read, so it may be empty or a stream. Each problem becomes a row of the result.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator

from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster.language.compiler.vocabulary import unnumbered
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.lint.mismatches import nearest_name
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.text_lexer import cited
from pubsub_cluster.pipeline.building.declared_columns import BARE_WORD
from pubsub_cluster.pipeline.layers import Layers, layers_of
from pubsub_cluster.pipeline.matching.columns import columns_of
from pubsub_cluster.pipeline.matching.feeds import session_types
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.rules import RuleSource, open_rules
from pubsub_cluster.pipeline.storage.layouts import stored_changes
from pubsub_cluster.pipeline.typed.layers import typed_rules
from pubsub_cluster.storage.change_groups import Change

PROBLEM_TYPE = "id string, owner string, severity string, code string, message string"


def check_rules(rules: RuleSource, events: DataFrame) -> DataFrame:
    """Return a row for each problem that some rules have on the columns of a DataFrame.

    Parameters
    ----------
    rules : list, DataFrame, Engine, path, URI or another source of rules
        As for `match`.
    events : DataFrame
        Only its schema is read, so it may be empty or streaming.

    Returns
    -------
    DataFrame
        ``id, owner, severity, code, message``, sorted by id. A rule with the severity ``error`` is invalid
        and matches nothing. One with a ``warning`` runs, but is probably not what its owner meant.
    """
    spark, columns = events.sparkSession, columns_of(events)
    stored = layers_of(open_rules(rules, spark, warns=False))
    types = session_types(columns, spark)
    typed, invalid = typed_rules(stored, types, spark, with_refused=True)
    problems = [(one.id, one.owner, "error", one.code, one.message) for one in invalid]

    names = [name for name, _ in types.types]

    @functools.cache
    def unknown(name: str) -> Finding | None:
        if not Needs([name]).without_column(columns):
            return None
        advice = f" Did you mean {cited(near)}?" if (near := nearest_name(name, names)) else ""
        return Finding(
            "unknown_attribute", f"no column holds {cited(name)}, so it is always missing.{advice}"
        )

    for rule, (code, message) in _warnings(typed, unknown, spark):
        problems.append((rule.subscription_id, rule.owner, "warning", code, message))
    return spark.createDataFrame(sorted(problems, key=lambda row: row[0] or ""), PROBLEM_TYPE)


def _warnings(
    rules: Layers, unknown: Callable[[str], Finding | None], spark: SparkSession
) -> Iterator[tuple[Change, Finding]]:
    """Yield the warnings of each valid rule that is not paused, as it is compiled for the columns."""
    replaced: set[str] = set()
    for layout in reversed(rules.layouts):
        reader, linter = ExpressionReader(layout.schema, rules.limits), Linter(layout.schema)
        changes = (one for file in stored_changes(layout, spark) for _, group in file.groups for one in group)
        for rule in changes:
            if rule.enabled and rule.subscription_id not in replaced:
                found: list[Finding | None] = []
                for text in filter(None, (rule.expression, rule.clear_when)):
                    form = reader.stored_form_of(text)
                    found += linter.check(form, text, rule.valid_from, rule.valid_until, is_stored=True)
                    for one in unnumbered(form).predicates:
                        found += map(unknown, filter(None, (one.attribute, one.other, *one.also_in)))
                yield from (
                    (rule, finding)
                    for finding in dict.fromkeys(found)
                    if finding and finding.code != BARE_WORD
                )
            if layout is not rules.layouts[0]:
                replaced.add(rule.subscription_id)
