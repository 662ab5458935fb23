"""Valid changes that wait to be staged in bulk. Their versions and new handles are not final."""

from __future__ import annotations

from dataclasses import dataclass, field
from operator import add

from pubsub_cluster.language.subscription import Form
from pubsub_cluster.shm.catalogue import NO_COUNTS, CatalogueCounts
from pubsub_cluster.shm.files.change_groups import Change

NEW, UNSETTLED = 0, -1  # revisions that no subscription has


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
    capacity : CatalogueCounts
        The space that all of them need.
    """

    changes: list[Change] = field(default_factory=list)
    forms: list[Form | None] = field(default_factory=list)
    revisions: list[int] = field(default_factory=list)
    capacity: CatalogueCounts = NO_COUNTS

    def append(self, change: Change, form: Form | None, revision: int, capacity: CatalogueCounts) -> None:
        """Add a change."""
        self.changes.append(change)
        self.forms.append(form)
        self.revisions.append(revision)
        self.capacity = CatalogueCounts._make(map(add, self.capacity, capacity))
