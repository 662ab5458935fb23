"""Finds out whether any event has a field that the rules read. If none has, "no match" proves nothing."""

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from itertools import chain, islice

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.file_matching.event_form import EventForm
from pubsub_cluster.file_matching.projection import attributes_of
from pubsub_cluster.language.expression import Expression, objects_around
from pubsub_cluster.language.syntax.text_lexer import cited
from pubsub_cluster.readers import Block
from pubsub_cluster.readers.reader import with_lines

NAMES_SHOWN = 5


class FieldSearch:
    """Reads events until one has such a field, which is usually the first.

    Attributes
    ----------
    is_found : bool
        Also true if a rule reads any attribute, or if no rule reads one.
    """

    def __init__(self, expressions: Iterable[Expression], form: EventForm) -> None:
        self._form = form
        self._fields: set[str] = set()
        self._first_names: list[str] | None = None
        self.is_found = False
        for names in map(attributes_of, expressions):
            if None in names:
                self.is_found = True
                return
            self._fields.update(filter(None, names))
        self.is_found = not self._fields

    def add(self, block: Block) -> None:
        """Look at the events of a block."""
        if self.is_found:
            return
        if block.table is not None:  # its rows have the same names, unless a column is nested
            names = " ".join(map(str, block.table.schema)).encode()
            is_candidate = self._candidate.search(names) or "map<" in str(block.table.schema)
            block = with_lines(replace(block, table=block.table if is_candidate else block.table[:1]))
        for line in block.lines:
            if self._first_names is None or self._candidate.search(line):
                with suppress(EventError):  # reported while matching
                    self._add(line)
            if self.is_found:
                return

    def _add(self, line: bytes) -> None:
        if (event := self._form.flat(line)) is not None:
            names = list(self._form.values(event))
            self.is_found = not self._fields.isdisjoint([*event, *names, *chain(*map(objects_around, names))])
            if self._first_names is None:
                self._first_names = names

    @cached_property
    def _candidate(self) -> re.Pattern[bytes]:
        """Matches every line that may have a field, so that the others need not be decoded."""
        sources = self._form.sources()
        fields = [*self._fields, *(one for name in self._fields for one in sources.get(name, ()))]
        ends = {name.rpartition(".")[2] for name in (*fields, *self._form.special_names(fields))}
        words = {
            max(re.findall(r"[\w -]*", end, re.ASCII), key=len) for end in ends
        }  # JSON may escape the rest
        return re.compile("|".join(map(re.escape, sorted(words))).encode())

    def warning(self, columns: Iterable[str]) -> str | None:
        """Return a message if there were events, but neither they nor the `columns` of tables had a field."""
        names = (self._form.renamed.get(name, name) for name in columns)
        if self.is_found or self._first_names is None or not self._fields.isdisjoint(names):
            return None
        return (
            f"no event has any field that the rules read ({_listed(sorted(self._fields))}). "
            f"The first event has {_listed(self._first_names) or 'none'}. "
            "Check the input; --envelope and --records open wrappers, and --map renames fields."
        )


def _listed(names: list[str]) -> str:
    shown = ", ".join(map(cited, islice(names, NAMES_SHOWN)))
    return f"{shown} and {len(names) - NAMES_SHOWN:,} more" if len(names) > NAMES_SHOWN else shown
