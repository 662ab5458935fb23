"""Chooses the format of a file from its first bytes.

A pipe has no name, and a file's name may mislead, so the name decides only where the content does not. Binary
formats are tried first, and CSV comes late because many other texts have commas too. Some formats that cannot
be read are recognised as well, so that the error can say what the file is.
"""

import re
from collections.abc import Callable

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.readers.containers import STDIN_NAME, UnsupportedFormatError
from pubsub_cluster.readers.encodings import encoding_of, is_unmarked_utf16
from pubsub_cluster.readers.envelopes import dumps
from pubsub_cluster.readers.formats import columnar, csv_rows, json_text, workbook
from pubsub_cluster.readers.framing import form_line, is_payload_form
from pubsub_cluster.readers.logs.formats import LOG_FORMATS
from pubsub_cluster.readers.source import Format, Source

JSON = Format("json", json_text.is_documents, json_text.read_documents)
NDJSON = Format("ndjson", json_text.is_lines, json_text.read_lines)
CSV = Format("csv", csv_rows.is_table, csv_rows.read_csv)
# The `Unpacker` opens every zip archive but a workbook.
XLSX = Format("xlsx", lambda head: head.startswith(b"PK\x03\x04"), workbook.read_workbook, is_binary=True)
_formats = {
    "xlsx": XLSX,
    "parquet": Format("parquet", columnar.is_parquet, columnar.read_parquet, is_binary=True),
    "arrow": Format("arrow", columnar.is_arrow, columnar.read_arrow, is_binary=True),
    "form": Format("form", is_payload_form, lambda source: source.parsed_lines(form_line)),
    **{each.name: each for each in LOG_FORMATS},  # before JSON, which a message may contain
    "keyed": Format("keyed", dumps.has_json_key, lambda source: source.parsed_lines(dumps.keyed_event)),
    "json": JSON,
    "ndjson": NDJSON,
}
_UNSUPPORTED_BINARY = {
    rb"\xd0\xcf\x11\xe0": "an Excel 97 workbook or another Office file",
    rb"Obj\x01": "Avro",
    rb"ORC[\x00-\x1f]": "ORC",
    rb"SQLite format 3": "a SQLite database",
    rb"%PDF-": "PDF",
    rb"7z\xbc\xaf": "a 7z archive",
    rb"Rar!\x1a": "a RAR archive",
    rb"\x04\x22\x4d\x18": "LZ4",
    rb"\xff\x06\x00\x00sNaPpY": "Snappy",
    rb"\x89HDF": "HDF5",
    rb"\x80[\x02-\x05]": "a Python pickle",
    rb"LPKSHHRH": "a systemd journal",
    rb"\xd4\xc3\xb2\xa1|\x0a\x0d\x0d\x0a..\x00": "a packet capture",
    rb"\x89PNG|\xff\xd8\xff|GIF8[79]a": "an image",
}
_UNSUPPORTED_TEXT = {
    rb"(?i)\s*<(!doctype html|html)": "HTML",
    rb"\s*<(\?xml|!--|\w[^>\n]*>\s*<)": "XML",
    rb"---\s*\n": "YAML",
    rb"version https://git-lfs": "a Git LFS pointer",
}
_CONTROL = re.compile(rb"[\x00-\x08\x0e-\x1a]")
_CONTROL_SHARE_MAX = 0.04
_HOLE = re.compile(rb"\0{4,}|\n\0+")  # a crash leaves such runs in a text file; UTF-32 has runs of three


def register_format(added: Format) -> None:
    """Add an event format, or replace the one of the same name. It is tried after JSON and before CSV."""
    _formats[added.name] = added


def format_named(name: str) -> Format:
    """Return a format by name, or raise `CallerError`."""
    known = {**_formats, "csv": CSV}
    if name not in known:
        raise CallerError("unknown input format", seen=name, limit=sorted(known))
    return known[name]


def choose_format(source: Source, choose_text: Callable[[Source], Format]) -> Format:
    """Return the format of `source`, which is decoded if it is text, or raise `UnsupportedFormatError`."""
    if source.options.format is not None and not XLSX.detect(source.head):
        named = format_named(source.options.format)
        if not named.is_binary:
            source.decode()
        return named
    for each in _formats.values():
        if each.is_binary and each.detect(source.head):
            return each
    _refuse(source.head, _UNSUPPORTED_BINARY)
    head, start = source.head, source.head.lstrip(b"\0")[:4096]
    start = _HOLE.sub(b"", start) if b"\n" in start else start
    if not source.options.encoding and encoding_of(head) == "utf-8" and not is_unmarked_utf16(head):
        is_binary = len(_CONTROL.findall(start)) > max(_CONTROL_SHARE_MAX * len(start), 2)
        if is_binary and not NDJSON.detect(head):
            raise UnsupportedFormatError("binary data", "Convert it. If it is text, name its --encoding.")
    source.decode()
    return choose_text(source)


def event_text_format(source: Source) -> Format:
    """Choose among the text formats for events. The file's name decides only where its content does not."""
    options, is_csv_name = source.options, source.suffix in (".csv", ".tsv")
    if not source.head.strip(b"\0").strip():
        return NDJSON
    for line_count in (1, 2):
        source.wait_for_lines(line_count)
        for each in _formats.values():
            if not each.is_binary and each.detect(source.head):
                return each
    refuse_markup(source.head)
    is_table = options.separator or options.header_line
    if not is_table and not options.plain_text and dumps.is_keyed(source.head):
        return _formats["keyed"]
    if is_csv_name or is_table or CSV.detect(source.head):
        return CSV
    if options.plain_text and source.suffix not in (".json", ".ndjson", ".jsonl"):
        return _formats["text"]
    if dumps.has_keyed_lines(source.head):
        return _formats["keyed"]
    # The lines that follow may still be good.
    if source.is_live or source.name == STDIN_NAME or source.suffix in (".ndjson", ".jsonl"):
        return NDJSON
    if source.suffix == ".json":
        return JSON
    raise UnsupportedFormatError(
        "YAML"
        if source.suffix in (".yml", ".yaml")
        else "text, but not JSON, CSV with a header or a known log",
        "Convert it, or name its format with --input-format.",
    )


def refuse_markup(head: bytes) -> None:
    """Raise `UnsupportedFormatError` for text that is known not to hold records."""
    if head.startswith(b"```"):
        raise UnsupportedFormatError("Markdown", "Remove the code fence (```) around the data.")
    _refuse(head, _UNSUPPORTED_TEXT)


def _refuse(head: bytes, signatures: dict[bytes, str]) -> None:
    for signature, what in signatures.items():
        if re.match(signature, head):
            raise UnsupportedFormatError(what)
