"""LIKE patterns encoded for `workers.kernels.strings.like`."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.match import parse_like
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
            pattern = predicate.constants[0][1]
            assert isinstance(pattern, bytes)
            start[bit] = len(encoded)
            encoded += _encode(reading_of(predicate).pattern("like", pattern.decode()), predicate.ignore_case)
    return frozen(start), frozen(np.frombuffer(encoded, np.uint8))


def _encode(pattern: str, ignore_case: bool) -> bytearray:
    pieces = parse_like(fold(pattern) if ignore_case else pattern)
    encoded = bytearray([ignore_case])
    for number, piece in enumerate(pieces):
        if number:
            encoded.append(LAST_STAR if number == len(pieces) - 1 else STAR)
        for part in piece:
            encoded.extend(part.encode() if isinstance(part, str) else [ONE_CHARACTER])
    encoded.append(END)
    return encoded
