"""`language.strings.words.spaced_words` on UTF-8 bytes."""

from __future__ import annotations

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, routine
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

_SEPARATOR, _LETTER = 0, 1  # classes of `language.strings.words`
_SPACE = 32


@routine
def space_words(data: U1, at: int, stop: int, classes: U1, out: U1, to: int) -> int:
    """Write the spaced words of valid UTF-8 at `to`; return their end. n bytes need up to 2n + 2."""
    out[to] = _SPACE
    to += 1
    in_word = False
    while at < stop:
        point, size = int64(data[Index(at)]), 1
        if point >= 0x80:
            size = 2 + int(point >= 0xE0) + int(point >= 0xF0)
            point &= 0x7F >> size
            for step in range(1, size):
                point = point << 6 | int64(data[at + step]) & 0x3F
        kind = classes[Index(point)] if point < len(classes) else _SEPARATOR
        if size == 1 and kind <= _LETTER:  # without branches, which would be mispredicted at every word
            out[Index(to)] = point if kind == _LETTER else _SPACE
            to += int((kind == _LETTER) | in_word)
        else:
            if in_word and kind != _LETTER:
                out[to] = _SPACE
                to += 1
            if kind != _SEPARATOR:
                for step in range(size):
                    out[to + step] = data[at + step]
                out[to + size] = _SPACE
                to += size + int(kind != _LETTER)
        in_word = kind == _LETTER
        at += size
    out[to] = _SPACE
    return to + int(in_word)


@kernel
def space_texts(data: U1, start: I8, stop: I8, classes: U1, out: U1, offsets: I8) -> None:
    """Rewrite each ``data[start[i]:stop[i]]`` to ``out[offsets[i]:offsets[i + 1]]``."""
    offsets[0] = 0
    for row in range(len(start)):
        offsets[row + 1] = space_words(data, start[row], stop[row], classes, out, offsets[row])
