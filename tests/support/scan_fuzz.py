"""Seeded random documents, valid and damaged, through the scanner and the plain decoder.

`make fuzz` runs this file with bounds checks on; tests/workers/kernels/test_scan.py runs the first few seeds.
"""

import argparse
import json
import random
import time
from itertools import accumulate

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.documents import DECODERS
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.protocol.batch import Payload, decode_payload, event_values
from pubsub_cluster.protocol.batch.decode_rows import decode_event
from pubsub_cluster.protocol.batch.payload import pack_event
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.scanner import Scanner

KEYS = [
    "a",
    "b",
    "c",
    "a",
    "b",
    "a.b",
    "b.c",
    "a.b.c",
    "",
    ".",
    "é",
    "\ufffd",
    'q"\\',
    "sixteen bytes key.and more",
]
PIECES = [
    "x",
    "low",
    " ",
    '"',
    "\\",
    "/",
    "\n",
    "\0",
    "\x7f",
    "é",
    "€",
    "😀",
    "\ud83d",
    "\ude00",
    "\\ud800",
    "y" * 15,
]
WORDS = ["true", "false", "null", '"low"', '"2026-01-01T00:00:00Z"', "-0", "1.0", "5e-324", "1e308", "1e309"]
DAMAGE = b'{}[]",:\\u0.-e \x00\x80\x81\x91\xa1\xc1\xc3\xc7\xca\xcb\xcf\xd6\xdb\xdd\xdf\xed\xff'
DECLARED = [
    {"name": "a.b", "domain": "float", "unique": True},
    {"name": "b.c", "domain": "timestamp"},
    {"name": "c", "domain": "integer"},
    {"name": "é", "domain": "enumerated", "values": ["low", "x"]},
]
SCHEMAS = [EMPTY_SCHEMA] * 4 + [
    Schema.from_json({"attributes": DECLARED, "closed": c}) for c in (False, True)
]
LIMITS = [DEFAULT_LIMITS] * 3 + [
    Limits(nesting_depth_max=2, values_per_event_max=5, string_size_bytes_max=16, name_size_bytes_max=7)
]


def rows_payload(name, documents):
    offsets = b"".join(end.to_bytes(8, "little") for end in accumulate(map(len, documents), initial=0))
    return Payload({"format": name, "event_count": len(documents)}, [offsets, b"".join(documents)], {})


def by_event(raw):
    """Return for each event the batch with only its attributes, since `event_values` visits all."""
    attributes = [{} for _ in range(raw.event_count)]
    for name, entries in raw.attributes.items():
        for rows in entries:
            for event in () if rows is None else rows.event.tolist():
                attributes[event][name] = entries
    return [raw._replace(attributes=own) for own in attributes]


def compare(payload, scanner, wanted=None):
    """Assert the decoder's refusals, and its values for the `wanted` names (default: all)."""
    schema, limits = scanner.names.schema, scanner.names.limits
    expected = decode_payload(payload.header, payload.buffers, schema, limits)
    batch = EventBatch(payload.header, payload.buffers, scanner.names, schema, limits, scanner=scanner)

    def outcome(raw, event):
        if event in raw.refused:
            return raw.refused[event].to_dict()
        values = event_values(raw, event)
        return {name: repr(values[name]) for name in values if wanted is None or name in wanted}

    for event, (scanned, decoded) in enumerate(zip(by_event(batch.raw), by_event(expected), strict=True)):
        found, right = outcome(scanned, event), outcome(decoded, event)
        assert found == right, (event, found, right)
    return batch


def string(rng, text):
    if rng.random() < 0.1:
        units = text.encode("utf-16-be", "surrogatepass").hex(" ", 2).upper().split()
        return '"' + "".join(f"\\u{unit}" for unit in units) + '"'
    return json.dumps(text, ensure_ascii=rng.random() < 0.5).encode(errors="backslashreplace").decode()


def number(rng):
    near_power = 2 ** rng.choice([7, 16, 31, 53, 63, 64, 100]) + rng.randint(-2, 2)
    text = rng.choice(["", "-"]) + str(rng.choice([0, near_power, rng.randrange(10 ** rng.randint(1, 22))]))
    if rng.random() < 0.3:
        text += "." + "0" * rng.choice([0, 0, 20]) + str(rng.randrange(10 ** rng.randint(1, 20)))
    if rng.random() < 0.2:
        text += rng.choice(["e", "E+", "e-"]) + str(rng.randrange(rng.choice([25, 340])))
    return text


def value(rng, depth):
    """Return JSON text; an object at depth 0."""
    space = rng.choice(["", "", " ", "\r\n\t"])
    kind = rng.randrange(2 if depth > 3 else 0, 6) if depth else 0
    if kind == 0:
        keys = rng.choices(KEYS, k=rng.randrange(5))
        members = [f"{space}{string(rng, key)}{space}:{value(rng, depth + 1)}" for key in keys]
        text = "{" + ",".join(members) + space + "}"
    elif kind == 1:
        text = "[" + ",".join(value(rng, depth + 1) for _ in range(rng.randrange(4))) + space + "]"
    elif kind == 2:
        text = string(rng, "".join(rng.choices(PIECES, k=rng.randrange(7))))
    else:
        text = rng.choice(WORDS) if kind == 3 else number(rng)
    return space + text + space


def damaged(rng, document):
    at = rng.randrange(len(document))
    inserted = bytes(rng.choices(rng.choice([DAMAGE, range(256)]), k=rng.randrange(3)))
    return document[:at] + inserted + document[at + rng.choice([0, 1, 1, 2, len(document)]) :]


def run_seed(seed):
    """Check a batch in both formats; return the number of documents, and of those that the kernel read."""
    rng = random.Random(seed)
    texts = [value(rng, 0).encode() for _ in range(rng.choice([1, 12, 12]))]
    packed = [pack_event(json.loads(text)) for text in texts]
    for text, same in zip(texts, packed, strict=True):  # the plain decoder against the standard library's
        try:
            assert decode_event(text, "json") == DECODERS["msgpack"](same), text
        except EventError as error:
            assert "out of range" in str(error), text
    names = NameTable(rng.choice(SCHEMAS), rng.choice(LIMITS))
    wanted = [".".join(rng.choices(KEYS, k=rng.randint(1, 3))) for _ in range(rng.randrange(20))]
    names.want(wanted)
    scanner = Scanner(names, wants_all=rng.random() < 0.4)
    scanned = 0
    for name, documents in (("json", texts), ("msgpack", packed)):
        payload = rows_payload(name, [damaged(rng, one) if rng.random() < 0.3 else one for one in documents])
        scanned += (
            len(documents) - compare(payload, scanner, None if scanner.wants_all else wanted).fallback_count
        )
    return 2 * len(texts), scanned


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=2)
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="the first seed")
    options = parser.parse_args()
    seed, total, scanned = options.seed, 0, 0
    deadline = time.monotonic() + 60 * options.minutes
    while time.monotonic() < deadline:
        try:
            counts = run_seed(seed)
        except Exception as error:
            error.add_note(f"Repeat with: make fuzz SEED={seed}")
            raise
        seed, total, scanned = seed + 1, total + counts[0], scanned + counts[1]
    print(
        f"Seeds {options.seed} to {seed - 1}: {total:,} documents agree; the kernel read {scanned:,} of them."
    )


if __name__ == "__main__":
    main()
