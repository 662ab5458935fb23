"""A group of changes that is applied in steps but must appear at once.

Rows and removals are kept back by `CatalogueWriter.hold`. The id index and the details have no versions, so
they change step by step, and this remembers what they said before.
"""

from collections.abc import Callable, Sequence

from pubsub_cluster.base.split_dict import SplitDict
from pubsub_cluster.base.tenants import qualified, tenant_of
from pubsub_cluster.language.subscription import Form
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change
from pubsub_cluster.storage.details import Details, Members, OwnDetails

STEP_CHANGES_MAX, STEP_SIZE_BYTES_MAX = 256, 16_384
"""Changes in one step, and the size of their expressions: a few milliseconds."""

RowAndDetails = tuple[int, OwnDetails]


class HeldChanges:
    """The progress of such a group, and the subscriptions as they were before it.

    Parameters
    ----------
    changes : list of Change
        Of one set.
    forms : list of Form or None
        Of each change; the list is emptied on the way.
    row_count : int
        Of the catalogue before the first change.
    details : Details
        The ones that the changes will be applied to.

    Attributes
    ----------
    before : SplitDict
        By id: the row and the details of a subscription that a step has changed.
    sets : dict of str to Members
        `Details.sets` as it was.
    """

    def __init__(
        self, changes: list[Change], forms: list[Form | None], row_count: int, details: Details
    ) -> None:
        self.changes, self.row_count = changes, row_count
        self.before: SplitDict[RowAndDetails] = SplitDict()
        self.sets = details.sets.copy()
        self._details, self._done = details, 0
        self._forms = forms
        self._forms.reverse()  # taken from the end, so that they are freed step by step
        first = changes[0]
        member = first.member or details.of(first.subscription_id)[2]
        # The removal of an adopted subscription names no set, but the change after it does.
        set_name, _ = member or next(filter(None, (one.member for one in changes)))
        key = self._key = qualified(tenant_of(first.owner), set_name)
        self._old = self.sets.get(key, Members())
        self._uncopied = self._old.digests.parts[::-1] if key in self.sets else []
        self._new = Members(checksum=self._old.checksum)
        self._new.digests.parts.clear()

    def copy_some(self) -> bool:
        """Copy a part of the set's members, for the changes to work on; return False if none was left."""
        if not self._uncopied:
            return False
        self._new.digests.parts.append(self._uncopied.pop().copy())
        if not self._uncopied:
            self._details.sets[self._key] = self._new
        return True

    def pools(self) -> list[object]:
        """Return what is large and not needed after the last step."""
        return [self.changes, *self.before.parts, *self._old.digests.parts]

    @property
    def is_done(self) -> bool:
        """Whether every step was taken."""
        return not self._forms

    def next_step(self) -> tuple[list[Change], list[Form | None]]:
        """Return the next changes and their forms."""
        changes: list[Change] = []
        size_bytes = 0
        for change in self.changes[self._done : self._done + STEP_CHANGES_MAX]:
            changes.append(change)
            size_bytes += len(change.expression or b"")
            if size_bytes >= STEP_SIZE_BYTES_MAX:
                break
        self._done += len(changes)
        return changes, [self._forms.pop() for _ in changes]

    def remember(self, changes: Sequence[Change], rows_of: Callable[[list[str]], list[int]]) -> None:
        """Keep what some changes are about to replace; `rows_of` finds the current rows of ids."""
        replacing = [change for change in changes if change.operation != SUBSCRIBE]
        for change, row in zip(replacing, rows_of([one.subscription_id for one in replacing]), strict=True):
            if 0 <= row < self.row_count and change.subscription_id not in self.before:
                self.before[change.subscription_id] = row, self._details.of(change.subscription_id)
