"""The sources of rules, the layouts built from them, and how a stream follows them."""

from __future__ import annotations

from pubsub_cluster.pipeline.rule_files import RuleFiles
from pubsub_cluster.pipeline.rules.asked_columns import check_rule_columns
from pubsub_cluster.pipeline.rules.opening import open_rules
from pubsub_cluster.pipeline.rules.sources import RuleSource, RuleTable

__all__ = ["RuleFiles", "RuleSource", "RuleTable", "check_rule_columns", "open_rules"]
