"""Valid changes that wait to be staged in bulk. Their versions and new handles are not final."""

from dataclasses import dataclass, field
from itertools import compress
from operator import add

from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.subscription import Form
from pubsub_cluster.registry.capacity import changes_bound
from pubsub_cluster.shm.catalogue import NO_COUNTS, CatalogueCounts
from pubsub_cluster.storage.change_groups import Change

NEW, UNSETTLED = 0, -1  # revisions that no subscription has
MEASURED_CHANGES, MEASURED_SIZE_BYTES_MAX = 64, 1_024
"""So many short rules are measured together, which is cheaper than one by one and still a short step."""


@dataclass(slots=True)
class Prepared:
    """The changes in columns, so that staging them needs few operations for each.

    Attributes
    ----------
    changes : list of Change
    forms : list of Form or None
        As they are stored; None for a removal.
    revisions : list of int
        Of the subscription that each replaces or removes, or `NEW`. A change holds only for this revision.
    """

    changes: list[Change] = field(default_factory=list)
    forms: list[Form | None] = field(default_factory=list)
    revisions: list[int] = field(default_factory=list)
    _capacity: CatalogueCounts = NO_COUNTS
    _measured_count: int = 0

    def append(self, change: Change, form: Form | None, revision: int) -> None:
        """Add a change."""
        self.changes.append(change)
        self.forms.append(form)
        self.revisions.append(revision)
        is_large = isinstance(form, NormalForm) or len(change.expression or b"") > MEASURED_SIZE_BYTES_MAX
        if is_large or len(self.changes) % MEASURED_CHANGES == 0:
            self.measure()

    @property
    def capacity(self) -> CatalogueCounts:
        """The space that all the changes need."""
        self.measure()
        return self._capacity

    def measure(self) -> None:
        """Add the latest changes to `capacity` now."""
        first, self._measured_count = self._measured_count, len(self.changes)
        if forms := list(filter(None, self.forms[first:])):
            needed = changes_bound(list(compress(self.changes[first:], self.forms[first:])), forms)
            self._capacity = CatalogueCounts._make(map(add, self._capacity, needed))
