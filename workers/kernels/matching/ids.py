"""Copies the ids of matched rows into one text, which Python splits much faster than it could slice them."""

from pubsub_cluster.base.arrays import I8, U1, U4
from pubsub_cluster.workers.kernels._jit import kernel


@kernel
def join_ids(rows: I8, ids: tuple[U4, U1], skip_bytes: int, out: U1) -> int:
    """Write each row's id without its first `skip_bytes`, and a zero byte after it.

    `ids` is the catalogue's ``id_start`` and ``id_text``. Returns the size of the text; if that is more than
    `out` holds, the text is incomplete.
    """
    id_start, id_text = ids
    size = 0
    for row in rows:  # a pass of its own, so that these cache misses overlap
        size += int(id_start[row + 1]) - int(id_start[row]) - skip_bytes + 1
    if size > out.shape[0]:
        return size
    to = 0
    for row in rows:
        source = id_text[id_start[row] + skip_bytes : id_start[row + 1]]
        target = out[to : to + source.shape[0]]
        for at in range(source.shape[0]):
            target[at] = source[at]
        to += source.shape[0] + 1
        out[to - 1] = 0
    return to
