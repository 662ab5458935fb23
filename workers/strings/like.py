"""Patterns encoded for `workers.kernels.strings.like`."""

from collections.abc import Mapping

import numpy as np

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.match import parse_like
from pubsub_cluster.language.strings.needles import TEXT_START, TEXT_STOP
from pubsub_cluster.language.strings.reading import reading_of
from pubsub_cluster.language.values import fold
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.like import END, LAST_STAR, NO_PATTERN, ONE_CHARACTER, STAR


def encode_likes(predicates: Mapping[int, Predicate]) -> tuple[I8, U1]:
    """Return where the pattern of each bit starts (`NO_PATTERN` for other operators), and the patterns."""
    start = np.full(max(predicates, default=-1) + 1, NO_PATTERN, np.int64)
    encoded = bytearray()
    for bit, predicate in predicates.items():
        if predicate.text_operator == "like":
            start[bit] = len(encoded)
            encoded += encode_like(predicate)
    return frozen(start), frozen(np.frombuffer(encoded, np.uint8))


def encode_like(predicate: Predicate) -> bytes:
    """Return the pattern of a LIKE predicate."""
    constant = predicate.constants[0][1]
    assert isinstance(constant, bytes)
    pattern = reading_of(predicate).pattern("like", constant.decode())
    pieces = parse_like(fold(pattern) if predicate.ignore_case else pattern)
    encoded = bytearray([predicate.ignore_case])
    for number, piece in enumerate(pieces):
        if number:
            encoded.append(LAST_STAR if number == len(pieces) - 1 else STAR)
        for part in piece:
            encoded.extend(part.encode() if isinstance(part, str) else [ONE_CHARACTER])
    encoded.append(END)
    return bytes(encoded)


def encode_needle(needle: bytes, is_folded: bool) -> bytes:
    """Return the pattern of the texts that contain a needle."""
    is_at_start, is_at_stop = needle.startswith(TEXT_START), needle.endswith(TEXT_STOP)
    before = [] if is_at_start else [LAST_STAR if is_at_stop else STAR]
    after = [] if is_at_stop else [LAST_STAR]
    return bytes([is_folded, *before, *needle.strip(TEXT_START + TEXT_STOP), *after, END])
