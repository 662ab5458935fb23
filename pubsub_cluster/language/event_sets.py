"""Finds the events of a small batch that satisfy one predicate, as a set of bits (`form_set`)."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial, reduce
from itertools import accumulate
from operator import or_
from typing import Any, NamedTuple, TypeAlias

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.predicate import READING_OF_KIND, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.readings import read_all
from pubsub_cluster.language.reference.normal_form import predicate_holds
from pubsub_cluster.language.strings.match import compile_rewritten
from pubsub_cluster.language.strings.needles import TEXT_START, TEXT_STOP, needles_of
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.values import fold

Table: TypeAlias = tuple[Any, ...]
"""One of the functions below that summarise the events, followed by its arguments."""
Lookup: TypeAlias = tuple[Table, Any]
"""A table that maps keys to sets of events, and a key."""

STEP_NAME = "testing subscriptions"
_TYPES = {ValueKind.BOOLEAN: (bool,), ValueKind.NUMBER: (int, float), ValueKind.TEXT: (str,)}


class EventSets:
    """Some events, and the tables made of them so far."""

    def __init__(self, events: Sequence[FlatEvent]) -> None:
        self.events, self.everything = events, (1 << len(events)) - 1
        self._tables: dict[Table, Any] = {}

    def table(self, table: Table) -> Any:
        """Return a table, making it at its first use."""
        if (found := self._tables.get(table)) is None:
            found = self._tables[table] = table[0](self, *table[1:])
        return found


class Finder(NamedTuple):
    """Finds a predicate's events. If there are `lookups`, it holds only where one of them succeeds."""

    find: Callable[[EventSets], int]
    lookups: Sequence[Lookup] = ()


def value_lookups(predicate: Predicate) -> Sequence[Lookup]:
    """Return the values that an equality or a list asks for; nothing for other predicates."""
    kind, name, value_kind, lo, hi, lo_open, hi_open, constants = predicate[:8]
    if kind is PredicateKind.SET:
        return [((_values, name, own), value) for own, value in constants]
    if kind is PredicateKind.RANGE and lo is not None and lo == hi and not lo_open and not hi_open:
        return [((_values, name, value_kind), lo)]
    return ()


def finder_of(predicate: Predicate) -> Finder:
    """Prepare the search for a predicate."""
    if predicate.kind is PredicateKind.TEXT:
        return _text_finder(predicate)
    if lookups := value_lookups(predicate):
        return Finder(lambda sets: reduce(or_, [sets.table(table).get(key, 0) for table, key in lookups]))
    find = {PredicateKind.RANGE: _in_range, PredicateKind.EXCEPT: _other_than}.get(predicate.kind, _holding)
    return Finder(partial(find, predicate))


def _values(sets: EventSets, name: str | None, kind: ValueKind) -> dict[Any, int]:
    """Return the events of each value of one kind, as its constant. The attribute None stands for all."""
    found: dict[Any, int] = {}
    if reading := READING_OF_KIND.get(kind):
        for at, event in enumerate(sets.events):
            for number in read_all(reading, event.get(str(name), ())):
                found[number] = found.get(number, 0) | 1 << at
        return found
    types = _TYPES[kind]
    for at, event in enumerate(sets.events):
        for value in (
            event.get(name, ()) if name is not None else (one for own in event.values() for one in own)
        ):
            if type(value) in types:
                found[value] = found.get(value, 0) | 1 << at
    return {text.encode(): events for text, events in found.items()} if kind is ValueKind.TEXT else found


class _Sorted(NamedTuple):
    values: list[Any]
    events: list[int]
    below: list[int]  # the events of the first i values
    is_single: bool  # no event has several values


def _sorted(sets: EventSets, name: str, kind: ValueKind) -> _Sorted:
    events_of = sets.table((_values, name, kind))
    events = [events_of[value] for value in sorted(events_of)]
    below = list(accumulate(events, or_, initial=0))
    return _Sorted(sorted(events_of), events, below, sum(map(int.bit_count, events)) == below[-1].bit_count())


def _in_range(predicate: Predicate, sets: EventSets) -> int:
    _, name, kind, lo, hi, lo_open, hi_open = predicate[:7]
    found: _Sorted = sets.table((_sorted, name, kind))
    first = 0 if lo is None else (bisect_right if lo_open else bisect_left)(found.values, lo)
    stop = len(found.values) if hi is None else (bisect_left if hi_open else bisect_right)(found.values, hi)
    if found.is_single or not first:
        return found.below[stop] & ~found.below[first]
    events = 0
    for level in sets.table((_unions, name, kind)):
        if first >= stop:
            break
        events |= (level[first] if first & 1 else 0) | (level[stop - 1] if stop & 1 else 0)
        first, stop = (first + 1) >> 1, stop >> 1
    return events


def _unions(sets: EventSets, name: str, kind: ValueKind) -> list[list[int]]:
    """Return a segment tree: the events of each sorted value, of each two, of each four, and so on."""
    levels = [sets.table((_sorted, name, kind)).events]
    while len(last := levels[-1]) > 1:
        levels.append(list(map(or_, last[::2], last[1::2])))
    return levels


def _other_than(predicate: Predicate, sets: EventSets) -> int:
    events_of = sets.table((_values, predicate.attribute, predicate.value_kind))
    found: _Sorted = sets.table((_sorted, predicate.attribute, predicate.value_kind))
    return found.below[-1] & ~reduce(or_, [events_of.get(value, 0) for _, value in predicate.constants], 0)


def _holding(predicate: Predicate, sets: EventSets) -> int:
    return sum([1 << at for at, event in enumerate(sets.events) if predicate_holds(predicate, event)])


class _Text(NamedTuple):
    searched: bytes  # as needles are found in it
    tested: str
    events: int


def _texts(sets: EventSets, name: str | None, reading: Reading, is_folded: bool) -> list[_Text]:
    read = [
        (reading.text(one.decode()), events)
        for one, events in sets.table((_values, name, ValueKind.TEXT)).items()
    ]
    return [
        _Text(TEXT_START + (fold(one) if is_folded else one).encode() + TEXT_STOP, one, events)
        for one, events in read
    ]


class _Joined(NamedTuple):
    """Texts end to end, so that one search finds a needle in all of them."""

    texts: list[_Text]
    searched: bytes
    stops: list[int]

    def having(self, needle: bytes) -> Iterator[_Text]:
        """Yield the texts in which a needle begins."""
        start = 0
        while start < len(self.searched) and (start := self.searched.find(needle, start)) >= 0:
            yield self.texts[at := bisect_right(self.stops, start)]
            start = self.stops[at]


def _joined(sets: EventSets, *how: Any) -> _Joined:
    texts = sets.table((_texts, *how))
    searched = [text.searched for text in texts]
    return _Joined(texts, b"".join(searched), list(accumulate(map(len, searched))))


def _texts_by_word(sets: EventSets, *how: Any) -> dict[bytes, list[_Text]]:
    texts = defaultdict(list)
    for text in sets.table((_texts, *how)):
        for word in set(text.searched.split(b" ")):
            texts[word].append(text)
    return texts


def _words(sets: EventSets, *how: Any) -> dict[bytes, int]:
    by_word = sets.table((_texts_by_word, *how))
    return {word: reduce(or_, [text.events for text in texts]) for word, texts in by_word.items()}


def _text_finder(predicate: Predicate) -> Finder:
    needles = needles_of(predicate)
    hows = [
        (name, reading_of(predicate), needles.is_folded) for name in (predicate.attribute, *predicate.also_in)
    ]
    compiled = cache(partial(compile_rewritten, predicate))  # when a text first has a needle
    # A needle with a word between two spaces is only in the texts that have this word.
    wanted = [(one, max(one.split(b" ")[1:-1], key=len, default=b"")) for one in needles.needles or [b""]]

    def find(sets: EventSets) -> int:
        found = 0
        for how in hows:
            table = sets.table((_joined, *how))
            for needle, word in wanted if table.texts else ():
                check_deadline(STEP_NAME)
                texts = sets.table((_texts_by_word, *how)).get(word, ()) if word else table.having(needle)
                for searched, tested, events in texts:
                    if events & ~found and needle in searched and compiled()(tested):
                        found |= events
        return found

    words = {word for _, word in wanted}
    return Finder(find, [((_words, *how), word) for how in hows for word in words] if all(words) else ())
