"""The row of a handle is found for any number of rows, in any order of asking."""

import random

import numpy as np

from pubsub_cluster.shm.catalogue import handle_rows


def test_the_last_row_so_far_is_found(monkeypatch):
    monkeypatch.setattr(handle_rows, "BLOCK_ROWS", 8)
    draw, index = random.Random(1), handle_rows.HandleRows()
    column = [2**32 - 20 + draw.randrange(at // 2 + 1) for at in range(100)]
    handles = [one % 2**32 for one in range(2**32 - 22, 2**32 + 40)]
    for count in (draw.randint(most // 2, most) for most in range(101)):
        last = {handle % 2**32: row for row, handle in enumerate(column[:count])}
        found = index.last_rows(np.array(column[:count], np.uint64), np.array(handles, np.uint32))
        assert found.tolist() == [last.get(one, -1) for one in handles]
