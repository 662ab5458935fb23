"""What each job writes into its output folder, to distinguish an earlier result from other data.

Results carry no marker: they are recognised by their structure, including what an interrupted job leaves.
"""

from __future__ import annotations

from typing import NamedTuple

_BOOKKEEPING = (
    r"\.?_(SUCCESS|(common_)?metadata|(started|committed)_\w+)(\.crc)?|(_temporary|\.spark-staging-[^/]+)/.+"
)
_TABLE = rf"(\.?part-\d+-[^/]+\.parquet(\.crc)?|{_BOOKKEEPING})"
_MATCHES = rf"(outcome=(match|reject)/{_TABLE}|{_BOOKKEEPING})"
_GENERATION = r"((manifest\.json|(part|changes)-\d+\.packed)(\.part)?|refused/part-\d+\.parquet|work/.+)"


class OutputKind(NamedTuple):
    """The files of one kind of result. Patterns are regular expressions over paths below the output.

    Attributes
    ----------
    replaces : str
        The top-level entries that the job may replace or delete. It leaves the others alone.
    files : str
        The files that a result has in those entries.
    allows_uri : bool
        Spark does all the writing, so the output may be on any of its file systems.
    """

    replaces: str
    files: str
    allows_uri: bool = False


MATCHES = OutputKind(r"(?s).+", _MATCHES, allows_uri=True)
STREAM = OutputKind("", "", allows_uri=True)  # the folder of each micro-batch is checked as MATCHES
CHECKPOINT = OutputKind("", "")
EVENTS = OutputKind("events|rejects", rf"\w+/{_TABLE}", allows_uri=True)
SUBSCRIPTIONS = EVENTS._replace(replaces="subscriptions|rejects")
ALERTS = OutputKind(r"subscriptions|rejects|alerts\.ndjson", rf"\w+/{_TABLE}|alerts\.ndjson")
STATISTICS = OutputKind(r"statistics\.packed(\.part)?", "[^/]+")
GROUPS = OutputKind(r"members|groups\.json(\.part)?", rf"members/{_TABLE}|groups\.json(\.part)?")
LAYOUT = OutputKind(
    r"generation-.*|current\.json(\.part)?", rf"generation-\d+/{_GENERATION}|current\.json(\.part)?"
)

COMPANIONS = {
    "events": {"rejects"},
    "subscriptions": {"rejects"},
    "rejects": {"events", "subscriptions"},
    "members": {"groups.json"},
    "alerts.ndjson": {"subscriptions"},
}
"""Any Spark table has the same file names. These entries count as a result only beside a companion."""

REJECT_COLUMNS = {
    "events": ["file", "row", "column", "reason", "value"],
    "subscriptions": ["file", "row", "line", "error", "code"],
}
"""One ``rejects`` table vouches for one of these. Where both are present, its columns say for which."""

SIGNATURES = {
    "statistics.packed": rb"\APSCPACK\n",
    "current.json": rb'"format":\s*\d+,\s*"generation":',
    "groups.json": rb'"owners":\d+,"events":\d+,"refused_events":',
}
"""What the beginning of these files contains when a job wrote them."""
