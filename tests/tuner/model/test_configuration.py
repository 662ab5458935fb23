"""Configurations: what is refused, and the map from labels to slices."""

import pytest

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.tuner.model.configuration import (
    BY_CELL,
    BY_LABEL,
    EMPTY_CONFIGURATION,
    Configuration,
    TableSchema,
    check_configuration,
)

LABEL_COUNT = [10, 10, 10]
TWO = TableSchema((0, 1), (BY_LABEL, BY_LABEL))


def test_attribute_without_slices_has_no_first_labels() -> None:
    configuration = Configuration((), ((), (0, 4, 7)))
    assert configuration.slices(1).tolist() == [0, 4, 7]
    assert configuration.slices(0).tolist() == []
    assert configuration.slices(5).tolist() == []


def test_sound_configurations_pass() -> None:
    check_configuration(EMPTY_CONFIGURATION, [])
    tables = (TWO, TableSchema((0,), (BY_CELL,)), TableSchema((0, 2), (BY_CELL, BY_LABEL)))
    check_configuration(Configuration(tables, ((0, 3),)), LABEL_COUNT)


@pytest.mark.parametrize(
    ("tables", "slices"),
    [
        ((TableSchema((), ()),), ()),
        ((TableSchema((0, 1), (BY_LABEL,)),), ()),
        ((TableSchema((1, 0), (BY_LABEL, BY_LABEL)),), ()),
        ((TableSchema((1, 3), (BY_LABEL, BY_LABEL)),), ()),
        ((TableSchema((1,), (BY_LABEL,)),), ()),
        ((TableSchema((1,), (BY_CELL,)),), ((), (0,))),
        ((TWO, TWO), ()),
        ((), ((1, 4),)),
        ((), ((0, 4, 4),)),
    ],
)
def test_impossible_configurations_are_refused(
    tables: tuple[TableSchema, ...], slices: tuple[tuple[int, ...], ...]
) -> None:
    with pytest.raises(LimitError):
        check_configuration(Configuration(tables, slices), LABEL_COUNT)
