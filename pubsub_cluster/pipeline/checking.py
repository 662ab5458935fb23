"""Checks rules against the columns of a DataFrame, so that problems show before a job runs.

Only the DataFrame's schema is read, so it may be empty or a stream. Each problem becomes a row of the result.
"""

from collections.abc import Iterator

from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.pipeline.building.fragments import BARE_WORD
from pubsub_cluster.pipeline.layers import Layers, layers_of
from pubsub_cluster.pipeline.matching.columns import columns_of
from pubsub_cluster.pipeline.matching.feeds import session_types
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
    spark = events.sparkSession
    stored = layers_of(open_rules(rules, spark, warns=False))
    types = session_types(columns_of(events), spark)
    typed, invalid = typed_rules(stored, types, spark, with_refused=True)
    problems = [(one.id, one.owner, "error", one.code, one.message) for one in invalid]

    for rule, (code, message) in _warnings(typed, spark):
        problems.append((rule.subscription_id, rule.owner, "warning", code, message))
    return spark.createDataFrame(sorted(problems, key=lambda row: row[0] or ""), PROBLEM_TYPE)


def _warnings(rules: Layers, spark: SparkSession) -> Iterator[tuple[Change, Finding]]:
    """Yield the warnings of each valid rule that is not paused, as it is compiled for the columns."""
    replaced: set[str] = set()
    for layout in reversed(rules.layouts):
        reader, linter = ExpressionReader(layout.schema, rules.limits), Linter(layout.schema)
        changes = (one for file in stored_changes(layout, spark) for _, group in file.groups for one in group)
        for rule in changes:
            if rule.enabled and rule.subscription_id not in replaced:
                found: list[Finding] = []
                for text in filter(None, (rule.expression, rule.clear_when)):
                    form = reader.stored_form_of(text)
                    found += linter.check(form, text, rule.valid_from, rule.valid_until, is_stored=True)
                yield from ((rule, finding) for finding in dict.fromkeys(found) if finding.code != BARE_WORD)
            if layout is not rules.layouts[0]:
                replaced.add(rule.subscription_id)
