"""Finds and reads the rule files that Spark cannot split into lines: YAML, templates and JSON documents."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator, Sequence

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.pipeline.io.bad_files import plain_path
from pubsub_cluster.pipeline.io.listing import literal
from pubsub_cluster.readers.formats.json_text import is_documents
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX

HEAD_SIZE_BYTES = 4_096
DOCUMENT_NAME = re.compile(r".*\.(ya?ml|template)(\.(gz|bz2|zstd?))?", re.IGNORECASE)
EXPORT_START = re.compile(rb'\s*\{\s*"([A-Z]|format_version")')


def document_files(spark: SparkSession, files: Sequence[str]) -> list[str]:
    """Return the files that must be read whole."""
    found = list(filter(DOCUMENT_NAME.fullmatch, files))
    if candidates := [file for file in files if file.lower().endswith(".json")]:
        small = _whole(spark, candidates).filter(F.col("length") <= LINE_SIZE_BYTES_MAX)
        for path, head in small.select("path", F.substring("content", 1, HEAD_SIZE_BYTES)).toLocalIterator():
            is_utf16, text = b"\0" in head[:4], bytes(head).removeprefix(b"\xef\xbb\xbf")
            if is_utf16 or is_documents(text) or EXPORT_START.match(text):
                found.append(plain_path(path))
    return sorted(found)


def opened(spark: SparkSession, files: Sequence[str]) -> Iterator[io.BytesIO]:
    """Yield the content of each file on the driver, with its path as ``name``."""
    for path, content in _whole(spark, files).select("path", "content").toLocalIterator():
        file = io.BytesIO(content)
        file.name = plain_path(path)
        yield file


def _whole(spark: SparkSession, files: Sequence[str]) -> DataFrame:
    reader = spark.read.format("binaryFile").option("recursiveFileLookup", True)
    return reader.load(list(map(literal, files)))
