"""Tells damaged files from failing storage in Spark's errors.

A damaged file is reported and skipped. Any other failure must fail the job, because a retry may succeed.
"""

import re
from typing import NamedTuple
from urllib.parse import unquote

UNREADABLE = "the file cannot be read"
LEAVE_OUT = "Remove or repair the file. `pipeline prepare` skips and reports unreadable files."
CAUSE_SHOWN_MAX = 1_024
_FAILED = re.compile(r"Encountered error while reading file (\S+?)\.(?=\s)")
_CAUSED = re.compile(r"^Caused by: (?:[\w$]+\.)*[\w$]+: ((?:(?!\n\tat ).|\n(?!\tat ))*)", re.M)
_DAMAGE = re.compile(
    r"is not a Parquet file|ParquetDecodingException|TProtocolException|corrupted file|Malformed ORC"
    r"|Not a valid ORC|InvalidProtocolBuffer|not a gzip file|incorrect header check|ZipException"
    r"|Unexpected end of input stream|gzip stream CRC|invalid (block type|distance|stored block|code lengths)"
    r"|FAILED_TO_UNCOMPRESS|Zstd(IO)?Exception|not BZip2"
)
_STORAGE = re.compile(r"java\.net\.\w+Exception|FileNotFoundException|AccessDenied|SdkClientException")


class BadFile(NamedTuple):
    """A file whose content cannot be read, with the reader's message."""

    file: str
    cause: str


def plain_path(uri: str) -> str:
    """Return a URI from Spark without percent-encoding or a ``file:`` scheme."""
    return unquote(re.sub(r"^file:/+", "/", uri))


def is_damage(error: Exception) -> bool:
    """Return whether Spark failed on a file's content. Unknown causes count as storage failures."""
    text = str(error)
    return bool(_DAMAGE.search(text)) and not _STORAGE.search(text)


def cause_of(error: Exception) -> str:
    """Return the innermost cause of a Spark error, on one line."""
    text = str(error)
    causes = _CAUSED.findall(text) or [text.partition("\n\tat ")[0]]
    return " ".join(causes[-1].split())[:CAUSE_SHOWN_MAX]


def bad_file(error: Exception) -> BadFile | None:
    """Return the damaged file that caused a Spark error, if there is one."""
    found = _FAILED.search(str(error))
    return BadFile(plain_path(found[1]), cause_of(error)) if found and is_damage(error) else None
