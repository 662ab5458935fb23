"""The results of a run whose parts can also be recorded one at a time."""

from typing import NamedTuple

from pubsub_cluster.papers.common.measuring.record import Figure
from pubsub_cluster.papers.common.measuring.runner import Results


class Parts(NamedTuple):
    """Each part is a workload of its own in the results file, so it replaces only its own rows."""

    parts: list[Results]

    def figures(self) -> list[Figure]:
        """Return those of all parts."""
        return [figure for part in self.parts for figure in part.figures()]
