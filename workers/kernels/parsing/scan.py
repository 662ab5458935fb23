"""The event scanner: one pass over a JSON or MessagePack document that walks the trie of attribute names.

Values of wanted attributes become entries, and so do their wanted readings (`language.readings`). Everything
else is validated and counted, so that whether an event is accepted never depends on the catalogue. The
scanner refuses nothing itself: an event that is malformed, exceeds a limit, violates the schema or repeats a
key is left to the plain decoder.

For attributes flagged `STRUCTURE`, nulls, objects and arrays become entries too
(`workers.checks.nested_reader`).
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.language.cells import CELL_EXTENSION
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.parsing import json, msgpack, names, tokens
from pubsub_cluster.workers.kernels.parsing.entries import (
    FALLBACK,
    FURTHER_READING,
    KIND_ARRAY,
    KIND_BOOLEAN,
    KIND_NULL,
    KIND_NUMBER,
    KIND_OBJECT,
    KIND_TEXT,
    KIND_UNCONVERTED,
    Entries,
    is_further_reading,
    key_of_double,
)
from pubsub_cluster.workers.kernels.parsing.names import NOT_FOUND, TRIE_FULL, Trie
from pubsub_cluster.workers.kernels.parsing.readings import read_value
from pubsub_cluster.workers.kernels.parsing.simd import BLOCK_BYTES, first_dot
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

PADDING_BYTES = 2 * BLOCK_BYTES
ENTRIES_FULL = -4

# Flags of a trie node, above the token types that it takes without conversion.
WANTED = 1 << 10
UNIQUE = 1 << 11  # a second value sends the event to the plain decoder
FORBIDDEN = 1 << 12  # any value does
STRUCTURE = 1 << 13
READING_SHIFT = 14  # two bits: the reading that a hidden attribute has
NEXT_SHIFT = 16  # the rest: 1 + the next node in the chain from an attribute through its hidden ones, or 0

STRINGS = tokens.STRING | tokens.ESCAPED_STRING
FRAME_WORDS = 6
_OPEN_ENTRY = 5  # the word of a frame that has its container's entry, or -1
UNDECLARED = tokens.BOOLEAN | tokens.INTEGER | tokens.DOUBLE | STRINGS
_DOT = ord(".")
_CELL_HEAD = 0x94  # MessagePack: an array of four
_NO_SLOT, _LAST_SLOT = -1, 2  # the slots of a cell are `cells.KINDS`


class ScanRules(NamedTuple):
    """What to read, and within which limits."""

    is_json: bool
    wants_all: bool  # emit every attribute, adding new names to the trie
    name_size_max: int
    text_size_max: int
    values_max: int
    wants_structure: bool = False  # some node may be flagged `STRUCTURE`


@leaf
def _read_key(data: U1, at: int, stop: int, is_json: bool) -> tuple[int, int, int, bool]:
    """Return where a member's value starts (-1 if it is malformed) and the span of its decoded key.

    The last item says whether the key is JSON without escapes.
    """
    if not is_json:
        token, at, start, _ = msgpack.read_value(data, at, stop)
        return at if token == tokens.STRING else -1, start, at, False
    if data[Index(at)] != json.QUOTE:
        return -1, at, at, False
    token, at, start, _ = json.read_string(data, at + 1)
    end = json.unescape(data, start, at - 1) if token == tokens.ESCAPED_STRING else at - 1
    at = json.skip_space(data, at)
    if token == tokens.INVALID or data[Index(at)] != json.COLON:
        return -1, at, at, False
    return json.skip_space(data, at + 1), start, end, token == tokens.STRING


@leaf
def _after_key(trie: Trie, node: int, parent: int, data: U1, at: int, stop: int) -> int:
    """Return where the value starts if the JSON key at `at` is that of `node`, a child of `parent`; or -1."""
    end = at + 1 + trie.node[Index(node), names.SIZE]
    if (
        end + 1 < stop
        and trie.node[Index(node), names.PARENT] == parent
        and names.is_segment(trie, node, data, at + 1)
        and data[Index(at)] == json.QUOTE
        and data[Index(end)] == json.QUOTE
        and data[Index(end + 1)] == json.COLON
    ):
        return json.skip_space(data, end + 2)
    return -1


@routine
def _implies_structure(trie: Trie, node: int, data: U1, start: int, stop: int) -> bool:
    """Return whether a dotted key passes through a `STRUCTURE` node, whose object has no token."""
    for at in range(start, stop):
        if data[at] == _DOT:
            node, start = names.child(trie, node, data, start, at, False), at + 1
            if node < 0 or trie.node[node, names.FLAGS] & STRUCTURE:
                return node >= 0
    return False


@routine
def _is_cell(data: U1, start: int, stop: int) -> bool:
    """Return whether the content of an extension is a cell as `cells.pack` writes it."""
    shown, at = data[start + 1], start + 2
    if data[start - 1] != CELL_EXTENSION or data[start] != _CELL_HEAD or shown > _LAST_SLOT:
        return False
    for slot, allowed in enumerate((tokens.INTEGER | tokens.DOUBLE, tokens.STRING, tokens.BOOLEAN)):
        is_nil = data[at] == msgpack.NIL
        token, at, _, _ = msgpack.read_value(data, at, stop)
        if not token & allowed and not (token == tokens.NULL and is_nil and slot != shown):
            return False
    return at == stop


@leaf
def _add_readings(data: U1, first: int, stop: int, trie: Trie, entries: Entries) -> int:
    """Append the wanted readings of an event's entries; return the next row, `FALLBACK` or `ENTRIES_FULL`."""
    row = stop
    for at in range(Index(first), Index(stop)):
        hidden = (trie.node[Index(entries.name[at]), names.FLAGS] >> NEXT_SHIFT) - 1
        while hidden >= 0 and not is_further_reading(entries.kind[at], entries.part[at]):
            if entries.kind[at] == KIND_UNCONVERTED or row == len(entries.name):
                return int64(ENTRIES_FULL if row == len(entries.name) else FALLBACK)
            flags, to = trie.node[Index(hidden), names.FLAGS], Index(row)
            value = int64(entries.kind[at]), entries.whole[at], entries.part[at], entries.stop[at]
            is_read, entries.whole[to], entries.part[to] = read_value(flags >> READING_SHIFT & 3, value, data)
            entries.name[to], entries.kind[to] = hidden, KIND_NUMBER
            row, hidden = row + int64(is_read), (flags >> NEXT_SHIFT) - 1
    return row


@leaf
def _scan_event(
    data: U1, at: int, stop: int, row: int, trie: Trie, rules: ScanRules, stack: I8, entries: Entries
) -> tuple[int, int]:
    """Write one event's entries from `row` on.

    Returns the next row (or `FALLBACK`, `TRIE_FULL`, `ENTRIES_FULL`) and the number of unconverted values.
    """
    is_json, nodes = rules.is_json, trie.node
    all_flags = WANTED if rules.wants_all else 0
    default_flags = trie.state[names.DEFAULT_FLAGS]
    event_serial = trie.state[names.SERIAL] + 1
    depth = value_count = unconverted = 0
    # The next value: its trie node and the size of its full name.
    node, name_size = names.ROOT, -1
    # The innermost container: the same two, a serial number (0 for an array), members read and announced.
    parent = parent_size = serial = position = length = 0
    last_key = names.ROOT
    chains = int64(0)  # the flags of all entries
    first_row = row
    slot, shown_slot, cell_row = int64(_NO_SLOT), int64(0), row  # while the next value is a reading of a cell
    if is_json:
        at = json.skip_space(data, at)
    while True:
        flags = nodes[Index(node), names.FLAGS] | all_flags if node >= 0 else default_flags
        first = at
        if is_json:
            token, at, whole, part = json.read_value(data, at, flags & WANTED != 0)
        else:
            token, at, whole, part = msgpack.read_value(data, at, stop)
        if token == tokens.INVALID or (depth == 0 and token != tokens.OBJECT):
            return FALLBACK, 0
        if token == tokens.EXTENSION and depth == 1 and _is_cell(data, at - whole, at):
            at, slot, shown_slot, cell_row = at - whole + 2, 0, int64(data[at - whole + 1]), row
            continue
        if slot != _NO_SLOT and slot != shown_slot:
            value_count -= token != tokens.NULL
            if token == tokens.NULL or flags & UNDECLARED != UNDECLARED:  # a declared attribute has one type
                flags = 0
        if flags & STRUCTURE and token >= tokens.NULL:
            if row == len(entries.name):
                return ENTRIES_FULL, 0
            container = KIND_OBJECT if token == tokens.OBJECT else KIND_ARRAY
            entries.name[row], entries.kind[row] = node, KIND_NULL if token == tokens.NULL else container
            row += 1
        if token >= tokens.OBJECT:
            if depth == len(stack):
                return FALLBACK, 0
            frame = stack[depth]
            frame[0], frame[1], frame[2], frame[3], frame[4] = parent, parent_size, serial, position, length
            frame[_OPEN_ENTRY] = row - 1 if flags & STRUCTURE else -1
            depth += 1
            parent, parent_size, serial, position, length = node, name_size, 0, 0, whole
            if token == tokens.OBJECT:
                serial = trie.state[names.SERIAL] = trie.state[names.SERIAL] + 1
        elif token != tokens.NULL:
            value_count += 1
            end = at - 1 if is_json else at
            is_too_long = token & STRINGS != 0 and end - whole > rules.text_size_max
            if flags & FORBIDDEN or is_too_long or value_count > rules.values_max:
                return FALLBACK, 0
            if flags & WANTED:
                if row == len(entries.name):
                    return ENTRIES_FULL, 0
                if flags & UNIQUE:
                    if nodes[node, names.SEEN_IN_EVENT] == event_serial:
                        return FALLBACK, 0
                    nodes[node, names.SEEN_IN_EVENT] = event_serial
                kind = KIND_NUMBER
                if not flags & token:
                    kind, whole, end = KIND_UNCONVERTED, first, at
                    unconverted += 1
                elif token & STRINGS:
                    kind = KIND_TEXT
                    if token == tokens.ESCAPED_STRING:
                        end = json.unescape(data, whole, end)
                elif token == tokens.DOUBLE:
                    whole, part = key_of_double(part)
                elif token == tokens.BOOLEAN:
                    kind = KIND_BOOLEAN
                if slot > 0 and row > cell_row:
                    part = FURTHER_READING
                to = Index(row)
                entries.name[to], entries.kind[to] = node, kind
                entries.whole[to], entries.part[to], entries.stop[to] = whole, part, end
                row += 1
                chains |= flags
            elif token == tokens.EXTENSION:
                return FALLBACK, 0
        if slot != _NO_SLOT:
            slot = slot + 1 if slot < _LAST_SLOT else _NO_SLOT
            if slot != _NO_SLOT:
                continue

        while True:  # close containers until one has another member
            if is_json:
                at = json.skip_space(data, at)
            if depth == 0:
                if at != stop:
                    return FALLBACK, 0
                return _add_readings(
                    data, first_row, row, trie, entries
                ) if chains >> NEXT_SHIFT else row, unconverted
            if is_json:
                if data[Index(at)] != (json.CLOSE_OBJECT if serial else json.CLOSE_ARRAY):
                    break
                at += 1
            elif position < length:
                break
            depth -= 1
            frame = stack[depth]
            parent, parent_size, serial, position, length = frame[0], frame[1], frame[2], frame[3], frame[4]
            if frame[_OPEN_ENTRY] >= 0:
                entries.stop[frame[_OPEN_ENTRY]] = row
        if is_json and position:
            if data[Index(at)] != json.COMMA:
                return FALLBACK, 0
            at = json.skip_space(data, at + 1)
        position += 1
        node, name_size = parent, parent_size
        if serial and is_json and parent != NOT_FOUND:
            # Events mostly have their keys in the same order, and comparing a key is quicker than finding it.
            expected = int64(trie.follower[Index(last_key + 1)])
            value_at = _after_key(trie, expected, parent, data, at, stop) if expected >= 0 else -1
            if value_at >= 0:
                name_size += 1 + nodes[Index(expected), names.SIZE]
                if name_size > rules.name_size_max or nodes[Index(expected), names.SEEN_AS_KEY] >= serial:
                    return FALLBACK, 0
                nodes[Index(expected), names.SEEN_AS_KEY] = serial
                at, node, last_key = value_at, expected, expected
                continue
        if serial:
            at, key_start, key_stop, is_plain = _read_key(data, at, stop, is_json)
            if at < 0:
                return FALLBACK, 0
            name_size += 1 + key_stop - key_start
            if name_size > rules.name_size_max:
                return FALLBACK, 0
            if parent != NOT_FOUND:
                if (
                    rules.wants_structure
                    and key_start + first_dot(data, key_start) < key_stop
                    and _implies_structure(trie, parent, data, key_start, key_stop)
                ):
                    return FALLBACK, 0
                node = names.descend(trie, parent, data, key_start, key_stop, rules.wants_all)
                if node == TRIE_FULL:
                    return TRIE_FULL, 0
                if node >= 0:
                    # "a.b" and {"a": {"b": ...}} share a node without being a repeated key.
                    is_dotted = nodes[Index(node), names.PARENT] != parent
                    seen = names.SEEN_AS_DOTTED_KEY if is_dotted else names.SEEN_AS_KEY
                    if nodes[Index(node), seen] >= serial:
                        return FALLBACK, 0
                    nodes[Index(node), seen] = serial
                    if is_plain and not is_dotted:  # so the segment, quoted, is a valid key
                        trie.follower[Index(last_key + 1)] = node
                        last_key = node


@kernel
def scan_events(
    data: U1, offsets: I8, trie: Trie, rules: ScanRules, stack: I8, entries: Entries
) -> tuple[int, int]:
    """Scan the documents ``data[offsets[i]:offsets[i + 1]]`` into `entries`.

    `data` ends with `PADDING_BYTES` and is modified: strings are unescaped in place. `stack` has a row of
    `FRAME_WORDS` for each level of nesting allowed.

    Returns
    -------
    tuple of (int, int)
        Entries written, or `TRIE_FULL` or `ENTRIES_FULL`; and how many values and events are left to Python.
    """
    row = int64(0)
    left = 0
    for event in range(len(offsets) - 1):
        stop = offsets[event + 1]
        following = data[stop]
        data[stop] = 0
        found, unconverted = _scan_event(data, offsets[event], stop, row, trie, rules, stack, entries)
        data[stop] = following
        if found == FALLBACK:
            entries.event_first[event] = FALLBACK
            left += 1
        elif found < 0:
            return found, 0
        else:
            entries.event_first[event] = row
            row = found
            left += unconverted
        entries.event_stop[event] = row
    return row, left
