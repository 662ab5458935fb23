"""Turns each source of rules into a layout that Spark's workers can map, and keeps it current for a stream.

Start with `opening`, which does this once for a batch job. `following` is the entrance for streams. It stores
changes as small layers, so that an edit does not rebuild the whole layout. `pipeline.reading` reads them.
"""

from pubsub_cluster.pipeline.reading.files import RuleFiles
from pubsub_cluster.pipeline.reading.sources import RuleSource, RuleTable
from pubsub_cluster.pipeline.rules.opening import check_rule_columns, open_rules

__all__ = ["RuleFiles", "RuleSource", "RuleTable", "check_rule_columns", "open_rules"]
