"""The estimate of dead bytes starts compactions for large rows only."""

from pubsub_cluster.tuner.dead_bytes import DeadBytes, is_worth_reclaiming

MB = 1 << 20


def test_a_load_of_usual_rows_beside_a_dead_one_is_not_dead():
    dead = DeadBytes()
    for rows in range(100_000, 1_000_000, 1_000):
        dead.grown(300 * rows, rows)
    assert dead.estimate == 0


def test_what_dies_during_a_copy_still_counts():
    dead = DeadBytes()
    dead.grown(MB, 2)
    dead.grown(9 * MB, 10)
    dead.copy_started()
    dead.grown(12 * MB, 13)
    dead.moved()
    dead.grown(4 * MB, 4)
    assert round(dead.estimate / MB) == 3


def test_less_is_reclaimed_when_room_is_short():
    assert not is_worth_reclaiming(2 * MB, 20 * MB, 100 * MB)
    assert is_worth_reclaiming(2 * MB, 20 * MB, 30 * MB)


def test_edits_of_a_small_row_beside_a_large_one_cause_one_useless_copy():
    dead, dead_rows, copy_count = DeadBytes(), 0, 0
    for _ in range(100):
        dead_rows += 1
        dead.grown(10 * MB, 2 + dead_rows, dead_rows)
        if is_worth_reclaiming(dead.estimate, 10 * MB, 0):
            dead.copy_started()
            dead.moved()
            dead_rows, copy_count = 0, copy_count + 1
    assert copy_count == 1
