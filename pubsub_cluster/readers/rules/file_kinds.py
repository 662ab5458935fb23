"""Chooses the format of a text file of rules, and tells such files from those of other kinds.

A file may be skipped only if it is known to hold no rules: `apply` removes the rules that it does not find.
"""

import enum
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice, starmap
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.exports import RULE_LIST, Collection, Incomplete, collection_of
from pubsub_cluster.language.record import ITEM_KEYS
from pubsub_cluster.protocol.credential_text import excerpt
from pubsub_cluster.protocol.subscription_lines import COMMENT_STARTS
from pubsub_cluster.readers.columns import column_key
from pubsub_cluster.readers.containers import UnsupportedFormatError
from pubsub_cluster.readers.formats.csv_rows import dialect_of
from pubsub_cluster.readers.formats.registry import CSV, JSON, NDJSON, XLSX, refuse_markup
from pubsub_cluster.readers.formats.workbook import Sheet, read_workbook, sheet_named
from pubsub_cluster.readers.gaps import header_gap, page_gap
from pubsub_cluster.readers.rules.other_files import FORMATS_REMEDY, DoubtfulFileError, NoRulesError, is_valid
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Format, Source, encode_record
from pubsub_cluster.readers.streams import Stream
from pubsub_cluster.readers.truth_values import TRUTH_VALUES

YAML_SUFFIXES = (".yaml", ".yml")
DOCUMENT_SUFFIXES = (".json", *YAML_SUFFIXES)
LINES = NDJSON._replace(read=Source.line_blocks)
SAMPLE_LINES_MAX = 100

_RULE_SUFFIXES = (
    *YAML_SUFFIXES,
    ".json",
    ".ndjson",
    ".jsonl",
    ".csv",
    ".tsv",
    ".txt",
    ".template",
    ".parquet",
)
_HARMLESS = ("an image", "PDF", "HTML", "XML", "binary data")
_PACKED_NAME = re.compile(r".*\.(xls[xm]|parquet|arrow|feather|zip|tar|tgz|gz|bz2|xz|zstd?)", re.IGNORECASE)
_UNRELATED_NAME = re.compile(
    r".*\.(x?html?|xml|xsd|svg|drawio|iml|png|jpe?g|gif|webp|ico|pdf|pyc|class|so|sw[op]|db|woff2?|ttf)",
    re.IGNORECASE,
)
_WRAPPER = re.compile(rb'\s*\{\s*"(?!and"|or")[^"]*"\s*:\s*\[')
_YAML_LINE = re.compile(rb"""%YAML|-(\s|$)|([\w$][\w$.-]*|"[^"]*"|'[^']*'):(\s|$)""")


class Holds(enum.Enum):
    """What a file that cannot be read may hold."""

    NOTHING = "no rules, like an image: it is skipped"
    UNKNOWN = "probably no rules: it is skipped, but `apply` asks before it removes any"
    LOST = "rules in a damaged container: it is skipped, but `apply` stops"
    RULES = "rules, like a damaged JSON file: it is an error"


def what_it_holds(name: str, failure: UnsupportedFormatError) -> Holds:
    """Judge a file of a folder or archive that has an unsupported format."""
    if isinstance(failure, NoRulesError):
        return Holds.NOTHING
    if isinstance(failure, DoubtfulFileError):
        return Holds.UNKNOWN
    if name.lower().endswith(_RULE_SUFFIXES) or str(failure) not in _HARMLESS:
        return Holds.RULES
    if _PACKED_NAME.fullmatch(name):
        return Holds.LOST
    return Holds.NOTHING if _UNRELATED_NAME.fullmatch(name) else Holds.UNKNOWN


def is_sigma_text(head: bytes) -> bool:
    """Return whether YAML is a Sigma rule. No pattern has a bare value, as a title or a condition is."""
    indent = rb"[\s{,]" if head.lstrip().startswith(b"{") else rb"^"
    keys = set(re.findall(rb"""(?m)%b["']?(\w+)["']? *:""" % indent, head))
    if b"expr" in keys or not keys & {b"detection", b"logsource", b"correlation"}:
        return False
    return re.search(rb"""\b(title|condition)["']? *: *[^\s\[{]""", head) is not None or (
        keys >= {b"detection", b"logsource"}
    )


def rule_format(source: Source, dialect: str | None) -> Format:
    """Return the format of a text file, or raise `UnsupportedFormatError` or `EventError`."""
    if source.head.strip() in (b"{", b"---"):
        source.wait_for_lines(4)  # a pipe may deliver a document line by line
    head = source.head.lstrip()
    if not head and source.suffix in DOCUMENT_SUFFIXES:
        source.note(Incomplete("the file is empty, as after a failed export. Delete it, or write [] in it."))
    has_signature = _PACKED_NAME.fullmatch(source.name) or (head and source.suffix in (".csv", ".tsv"))
    if has_signature and re.fullmatch(rb"[\w.\x80-\xff]*", head):  # PK, PAR1 and id are valid expressions
        source.note(Incomplete("the file has only a few bytes, so it seems to be cut off. Replace it."))
    if source.options.records is None and RULE_LIST.match(head) and _is_too_long_for_a_record(source):
        source.options = replace(source.options, records="Rules")
    if source.options.records is None and (
        dialect or not _WRAPPER.match(head) or re.match(rb'\{\s*"[A-Z]', head)
    ):
        # The lists in an expression or an export are no reason for a hint about wrappers.
        source.options = replace(source.options, records=".")
    if not head.startswith(b"--"):  # a comment, or the start of a YAML document
        refuse_markup(head)
    first = next(_statements(head), b"")
    is_named_yaml = source.suffix in YAML_SUFFIXES
    if (
        is_named_yaml
        and not re.match(rb'\{\s*"', head)
        and (_YAML_LINE.match(first) or not _is_expression(first))
    ):
        return _yaml(head)
    # A document after a comment is refused as JSON; some of its lines would pass for expressions.
    if (
        JSON.detect(head)
        or (first in (b"{", b"[") and not head.startswith(first))
        or (re.match(rb'\[\s*"', head) and b"\n" not in head.rstrip())
    ):
        return JSON
    if not head or head.startswith(b"{"):
        return NDJSON
    if _is_expression(head.partition(b"\n")[0]):
        return LINES
    is_yaml = _YAML_LINE.match(first) and not _is_expression(first) and source.suffix not in (".csv", ".tsv")
    if _is_table(source, may_refuse=not is_yaml):
        table = dialect_of(source)
        _refuse_repeats(table.columns)
        lines = source.head.decode(errors="replace").split("\n", table.data_line - 1)[: table.data_line - 1]
        if gap := header_gap(lines):
            source.note(gap)
        _note_rules_above(source, table.titles)
        return CSV
    if is_yaml:
        return _yaml(head)
    if dialect is None and _is_prose(head):
        raise UnsupportedFormatError("text without expressions", "Write one expression per line.")
    return LINES


def rule_workbook(source: Source, is_for_events: bool) -> Format:
    """Return the format of a workbook of rules. With `is_for_events`, a named sheet may be that of events."""
    return XLSX._replace(read=partial(read_workbook, choose=partial(_rule_sheet, source, is_for_events)))


def _rule_sheet(source: Source, is_for_events: bool, sheets: list[Sheet]) -> tuple[Sheet, list[Sheet]]:
    name = source.options.sheet
    if name is not None and not is_for_events:
        sheets = [sheet_named(name, sheets)]
    tables = {each: each.dialect for each in sheets if each.dialect}
    found = [each for each, table in tables.items() if "expr" in map(str.lower, table.columns)]
    if not found:
        remedy = "Rename the column that holds the expressions."
        seen = next((list(table.columns) for table in tables.values()), [])
        raise EventError("no sheet has a column named expr", seen=seen, remedy=remedy)
    chosen = min(found, key=lambda each: (each.name != name, not each.is_visible))
    table = tables[chosen]
    _refuse_repeats(table.columns)
    _note_rules_above(source, table.titles)
    chosen.decisive_columns = {i for i, name in enumerate(table.columns) if column_key(name) in ITEM_KEYS}
    return chosen, found


def _note_rules_above(source: Source, titles: Iterable[str]) -> None:
    """What is above a table's header is skipped as its title, but may be another table of rules."""
    if source.options.header_line is not None:
        return
    for cell in titles:
        if cell.lower() == "expr" or _is_expression(cell.encode()):
            remedy = "Move them below it, or confirm the header with --header-line."
            source.note(Incomplete(f"the lines above the header seem to hold rules: {cell[:80]!r}. {remedy}"))
            return


def _refuse_repeats(header: Sequence[str]) -> None:
    """A second column of expressions must not pass for metadata."""
    keys = [key for name in header if (key := column_key(name)) in ITEM_KEYS]
    if repeated := sorted({key for key in set(keys) if keys.count(key) > 1}):
        raise EventError("the header repeats a column name", seen=repeated, remedy="Rename one of them.")


def _is_too_long_for_a_record(source: Source) -> bool:
    return len(source.stream.head(lambda data: len(data) >= LINE_SIZE_BYTES_MAX)) >= LINE_SIZE_BYTES_MAX


def _statements(head: bytes) -> Iterator[bytes]:
    lines = map(bytes.strip, head.split(b"\n"))
    return (line for line in lines if line and not line.startswith(COMMENT_STARTS))


def _is_table(source: Source, may_refuse: bool) -> bool:
    try:
        dialect = dialect_of(source)
    except EventError:
        return False
    if "expr" in map(str.lower, dialect.columns) and not re.match(r"#.|--|//", dialect.columns[0]):
        return may_refuse or all(re.fullmatch(r"[\w .-]*", name) for name in dialect.columns)
    is_header = all(re.fullmatch(r"(\w[\w.-]*( \w+)?)?", name) for name in dialect.columns)
    if may_refuse and dialect.is_regular and is_header:
        kind = "TSV" if dialect.separator.isspace() else "CSV"
        raise EventError(
            f"this looks like {kind}, but no column is named expr",
            seen=list(dialect.columns),
            remedy="Rename the column that holds the expressions.",
        )
    return False


def _is_words(line: bytes) -> bool:
    return bool(re.fullmatch(r"[\w .:-]*", line.decode(errors="replace").strip()))


def _is_expression(line: bytes) -> bool:
    """Return whether a line is an expression; mere words may be a table's title or header."""
    return not _is_words(line) and is_valid(line.decode(errors="replace"))


def _is_prose(head: bytes) -> bool:
    """Return whether only a few lone words would be loaded, each as the test of a Boolean attribute."""
    lines = list(islice(_statements(head), SAMPLE_LINES_MAX))
    if any(line.startswith((b"{", b'"')) or _is_expression(line) for line in lines):
        return False
    return 0 < 2 * sum(is_valid(line.decode(errors="replace")) for line in lines) <= len(lines)


def _yaml(head: bytes) -> Format:
    if is_sigma_text(head):
        raise NoRulesError("a Sigma rule", "Name the file *.yml, and load it with --format sigma.")
    return Format("yaml", bool, lambda source: source.blocks(_yaml_records(source)))


def _yaml_records(source: Source) -> Iterator[tuple[int, bytes]]:
    from pubsub_cluster.readers.rules.yaml_text import yaml_records

    path = [part for part in (source.options.records or "").split(".") if part]
    records = yaml_records(Stream(source.text_chunks()), source.note)
    for count, (line, document, tag) in enumerate(records):
        if count == 0:
            _refuse_other_yaml(document, line, records)
        try:
            if tag and not (isinstance(document, dict) and collection_of(document) is Collection.TEMPLATE):
                remedy = "Only templates have tags. Quote text that starts with !, or write NOT for it."
                raise EventError("the YAML has an unknown tag", remedy=remedy)
            for part in path:
                if not isinstance(document, dict) or part not in document:
                    raise EventError(f"the document has no member {part!r}", remedy="Check --records.")
                for gap in filter(None, starmap(page_gap, document.items())):
                    source.note(gap)
                document = document[part]
            for record in document if path and isinstance(document, list) else [document]:
                yield line, _yaml_item(record)
        except EventError as error:
            source.bad(line, error)
        except RecursionError:
            source.bad(line, EventError("the YAML is nested too deeply once its aliases are expanded"))


def _yaml_item(record: Any) -> bytes:
    if not isinstance(record, dict) and not (isinstance(record, str) and not _is_words(record.encode())):
        remedy = "Write a mapping with `expr`."
        raise EventError(
            "the YAML value is not a rule",
            seen=excerpt(encode_record(record).decode(errors="replace")),
            remedy=remedy,
        )
    if isinstance(record, dict) and isinstance(enabled := record.get("enabled"), str):
        record = record | {"enabled": TRUTH_VALUES.get(enabled.lower(), enabled)}
    return encode_record(record)


def _refuse_other_yaml(first: Any, line: int, later: Iterator[tuple[int, Any, Any]]) -> None:
    """Raise if the first document is another tool's. The file holds no rules only if the later ones agree."""
    try:
        _refuse_by_content(first)
    except NoRulesError as failure:
        with suppress(EventError):  # such as the placeholders of a Helm chart
            for _, document, _ in later:
                with suppress(NoRulesError):
                    _refuse_by_content(document)
                    if document is not None:
                        what = f"{failure}, or a rule file with an error in line {line}"
                        raise DoubtfulFileError(what, "Keep rules in a file of their own.") from None
        raise


def _refuse_by_content(document: Any) -> None:
    match document:
        case {"expr": _}:
            pass
        case {"apiVersion": str(), "kind": str()}:
            raise NoRulesError("a Kubernetes manifest", FORMATS_REMEDY)
        case {"on": _, "jobs": dict()}:
            raise NoRulesError("a GitHub workflow", FORMATS_REMEDY)
        case {"openapi": str() | float()} | {"swagger": str() | float()}:
            raise NoRulesError("an OpenAPI document", FORMATS_REMEDY)
        case {"services": dict(services)} if any(
            isinstance(each, dict) and isinstance(each.get("image", each.get("build")), str)
            for each in services.values()
        ):
            raise NoRulesError("a Compose file", FORMATS_REMEDY)
        case {"service": str(), "provider": dict()}:
            remedy = "Give the template that `serverless package` writes."
            raise UnsupportedFormatError("a Serverless Framework configuration", remedy)
