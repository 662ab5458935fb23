"""Reduces what ends each rule's alerts to a few tests, which many rules share; see `RowEndings`.

A million price alerts have a million conditions, but these differ only in their thresholds.
"""

import re

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.grouping import distinct_with_indices
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.queues.routing.endings import EndingTest
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.language.expression import Atom, Operator, Reading
from pubsub_cluster.language.gaps import shared_ending
from pubsub_cluster.language.schema import DomainKind, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.readings import forms_without_thresholds
from pubsub_cluster.system.memory import untouched_zeros

UNKNOWN, NO_TEST, HAS_NO_CONDITION = 0, -1, -2
THRESHOLD_SIZE_BYTES_MAX, DERIVED_MAX = 200, 128  # the second is for one call
_SAMPLE = 12_345.5
_SIGNS = {Operator.GT: 1, Operator.GE: 1, Operator.LT: -1, Operator.LE: -1}
_split_at_number = re.compile(rb'(.*[ <>=,:])(-?[0-9]{1,15}(?:\.[0-9]+)?)([ ")\]}]*)').fullmatch


class EndingTable:
    """The tests of one catalogue's rows. A changed subscription has a new row, so none becomes wrong.

    Attributes
    ----------
    test : int32[rows]
        An index into `tests`, or one of the three constants.
    bound : float64[rows]
        See `RowEndings`.
    """

    def __init__(self, row_count: int, schema: Schema, limits: Limits) -> None:
        self.test, self.bound = untouched_zeros(row_count, np.int32), untouched_zeros(row_count, np.float64)
        self.schema, self._limits = schema, limits
        self.tests: list[EndingTest] = [b""]
        self._numbers: dict[EndingTest, int] = {}
        self._thresholds: dict[bytes, int] = {}  # by a condition with a sample in place of its number
        self._derived: dict[int, int] = {}  # by `forms_without_thresholds`

    def add_conditions(self, rows: I4, details: list[tuple[bool, bytes | None]]) -> None:
        """Take whether some rows are enabled, and their `clear_when`."""
        known = {one: self._of_condition(one) for _, one in set(details)}
        found = [known[condition] if is_enabled else (NO_TEST, np.nan) for is_enabled, condition in details]
        self.test[rows], self.bound[rows] = zip(*found, strict=True)

    def derive(self, catalogue: CatalogueReader, rows: I4) -> None:
        """Give rows without a `clear_when` their `shared_ending`. If they are too diverse, some get none."""
        forms, form_idx = distinct_with_indices(forms_without_thresholds(catalogue, rows))
        examples = np.empty(len(forms), np.int32)
        examples[form_idx] = rows
        order = np.bincount(form_idx).argsort()[::-1]
        new = [
            one
            for one in zip(forms[order].tolist(), examples[order].tolist(), strict=True)
            if one[0] not in self._derived
        ]
        for form, row in new[:DERIVED_MAX]:
            ending = shared_ending(catalogue.normal_form(row))
            self._derived[form] = NO_TEST if ending is None else self._number_of(ending)
        numbers = np.array([self._derived.get(one, HAS_NO_CONDITION) for one in forms.tolist()])
        self.test[rows], self.bound[rows] = numbers[form_idx], np.nan

    @property
    def size(self) -> int:
        """How many entries it has beside its columns."""
        return len(self.tests) + len(self._thresholds) + len(self._derived)

    def _number_of(self, test: EndingTest) -> int:
        if self._numbers.setdefault(test, len(self.tests)) == len(self.tests):
            self.tests.append(test)
        return self._numbers[test]

    def _of_condition(self, condition: bytes | None) -> tuple[int, float]:
        if condition is None:
            return HAS_NO_CONDITION, np.nan
        if len(condition) <= THRESHOLD_SIZE_BYTES_MAX and (parts := _split_at_number(condition)):
            if (number := self._thresholds.get(sample := b"%b%r%b" % (parts[1], _SAMPLE, parts[3]))) is None:
                number = self._thresholds[sample] = self._threshold_of(sample)
            if number:
                return number, float(parts[2])
        return self._number_of(condition), np.nan

    def _threshold_of(self, sample: bytes) -> int:
        """Return the test of a condition that only compares a plain attribute with `_SAMPLE`; otherwise 0."""
        try:
            node = expression_from_any(decode_json(sample), self._limits, self.schema)
        except PubSubError, ValueError:
            return 0
        if not (
            isinstance(node, Atom) and node.operator in _SIGNS and node.value == _SAMPLE and node.attribute
        ):
            return 0
        declared = self.schema.get(node.attribute)
        is_number = declared is None or declared.domain in (DomainKind.INTEGER, DomainKind.FLOAT)
        is_plain = node.attribute.isidentifier() and node.reading in (None, Reading.PLAIN, Reading.NUMBER)
        return self._number_of((node.attribute, _SIGNS[node.operator])) if is_number and is_plain else 0
