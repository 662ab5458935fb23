"""Reads bytes or paths and collects everything that the reader reports."""

import io
import tarfile
import zipfile
from typing import Any

from pubsub_cluster.readers import BadLine, Note, Reader, ReadOptions


class Read:
    """The events, their places, the errors and the notes of an input."""

    def __init__(self, given: Any, name: str = "data", **options: Any) -> None:
        if isinstance(given, str | bytes):
            given = io.BytesIO(given.encode() if isinstance(given, str) else given)
            given.name = name
        self.bad: list[BadLine] = []
        notes: list[Note] = []
        reader = Reader(given, ReadOptions(**options), on_bad=self.bad.append, on_note=notes.append)
        found = [(block.path, *pair) for block in reader.blocks() for pair in reader.decoded(block)]
        self.paths, self.numbers, self.events = ([each[i] for each in found] for i in range(3))
        self.notes = "\n".join(map(str, notes))
        self.errors = "\n".join(f"{each.place}: {each.error}" for each in self.bad)


def zipped(members: dict[str, bytes]) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        for name, data in members.items():
            archive.writestr(name, data)
    return file.getvalue()


def tarred(members: dict[str, bytes]) -> bytes:
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w") as archive:
        for name, data in members.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return file.getvalue()
