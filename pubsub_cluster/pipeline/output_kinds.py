"""What each job writes into its output folder, to distinguish an earlier result from other data.

Results carry no marker: they are recognised by their structure, including what an interrupted job leaves.
"""

from typing import NamedTuple

UNCOMMITTED = r"(_temporary|__magic[^/]*)"
"""Where a job keeps a table's files until it commits: with Hadoop's committer, and S3's magic one."""
_BOOKKEEPING = (
    r"\.?_(SUCCESS|(common_)?metadata|(started|committed)_\w+)(\.crc)?"
    rf"|({UNCOMMITTED}|\.spark-staging-[^/]+)/.+"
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
    has_tables : bool
        Spark writes into the folder, so a path without a scheme is on its default file system.
    has_files : bool
        The driver writes single files, which Spark Connect cannot do to a URI.
    """

    replaces: str
    files: str
    has_tables: bool = True
    has_files: bool = True


MATCHES = OutputKind(r"(?s).+", _MATCHES, has_files=False)
STREAM = OutputKind("", "", has_files=False)  # the folder of each micro-batch is checked as MATCHES
CHECKPOINT = OutputKind("", "")
EVENTS = OutputKind("events|rejects", rf"\w+/{_TABLE}", has_files=False)
SUBSCRIPTIONS = EVENTS._replace(replaces="subscriptions|rejects")
ALERTS = OutputKind(r"subscriptions|rejects|alerts\.ndjson", rf"\w+/{_TABLE}|alerts\.ndjson")
STATISTICS = OutputKind(r"statistics\.packed(\.part)?", "[^/]+", has_tables=False)
GROUPS = OutputKind(r"members|groups\.json(\.part)?", rf"members/{_TABLE}|groups\.json(\.part)?")
LAYOUT = OutputKind(
    r"generation-.*|current\.json(\.part)?",
    rf"generation-\d+/{_GENERATION}|current\.json(\.part)?",
    has_tables=False,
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
