"""Reads size-limited YAML rule documents from files, folders and zip archives."""

import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from pubsub_cluster.readers.containers import UNREADABLE

SUFFIXES = frozenset({".yml", ".yaml"})
FILE_SIZE_BYTES_MAX = 4 << 20


class Document(NamedTuple):
    """One YAML document.

    Attributes
    ----------
    where : str
        File, member within an archive, number of the document where a file has several.
    body : object
        As `scalars.RuleLoader` has it; None with a problem.
    problem : str
        Why it cannot be read; else empty.
    """

    where: str
    body: Any
    problem: str = ""


def read_documents(paths: Iterable[Path | str]) -> Iterator[Document]:
    """Yield the documents of rule files, folders (``*.yml``, ``*.yaml``, sorted) and zip archives.

    An explicitly named file may have any suffix. `__MACOSX` archive entries are skipped.

    Raises
    ------
    OSError
        A path does not exist or cannot be read.
    """
    for path in map(Path, paths):
        if path.is_dir():
            for file in rule_files(path):
                yield from _file(file)
        elif zipfile.is_zipfile(path):
            yield from _archive(path)
        elif path.suffix.lower() == ".zip" and path.exists():
            yield Document(str(path), None, "it is not a zip archive, or it is truncated")
        else:
            yield from _file(path)


def rule_files(path: Path) -> list[Path]:
    """Return the rule files of a folder, sorted; any other path stands for itself."""
    if not path.is_dir():
        return [path]
    return [file for file in sorted(path.rglob("*")) if file.suffix.lower() in SUFFIXES]


def _file(path: Path) -> Iterator[Document]:
    size_bytes = path.stat().st_size
    if size_bytes > FILE_SIZE_BYTES_MAX:
        yield Document(str(path), None, _too_large(size_bytes))
    else:
        yield from _documents(str(path), path.read_bytes())


def _archive(path: Path) -> Iterator[Document]:
    with zipfile.ZipFile(path) as archive:
        for member in sorted(archive.infolist(), key=lambda member: member.filename):
            name = PurePosixPath(member.filename)
            if member.is_dir() or name.suffix.lower() not in SUFFIXES or "__MACOSX" in name.parts:
                continue
            where = f"{path}:{name}"
            if member.file_size > FILE_SIZE_BYTES_MAX:
                yield Document(where, None, _too_large(member.file_size))
                continue
            try:
                data = archive.read(member)  # reads at most the declared `file_size`
            except UNREADABLE as error:
                yield Document(where, None, f"it cannot be extracted from the archive: {error}")
                continue
            yield from _documents(where, data)


def _documents(where: str, data: bytes) -> Iterator[Document]:
    """Yield a file's documents, stopping at the first error."""
    import yaml

    from pubsub_cluster.sigma_rules.scalars import RuleLoader

    number, body = 0, None
    try:
        for number, body in enumerate(yaml.load_all(data, Loader=RuleLoader), start=1):
            if body is not None:
                yield Document(where if number == 1 else f"{where} (document {number})", body)
    except (yaml.YAMLError, UnicodeDecodeError, ValueError) as error:
        problem = " ".join(f"it is not YAML: {error}".split())
        yield Document(where if number == 0 else f"{where} (document {number + 1})", None, problem)
    except RecursionError:
        yield Document(where, None, "it is nested too deeply")


def _too_large(size_bytes: int) -> str:
    return f"the file is too large: {size_bytes:,} bytes; allowed {FILE_SIZE_BYTES_MAX:,}"
