"""Recognises publications that were stored before a restart, and are sent again."""

from collections import deque
from collections.abc import Sequence
from typing import TypeAlias

from pubsub_cluster.coordinator.queues.backlog.stored import RecordHeader, Sources, StoredMember

KNOWN_SHARES_MAX = 200_000
Known: TypeAlias = dict[tuple[str, str, int | None], set[tuple[int, int]]]
"""The queue and content hash of each share, by publisher, batch id and fingerprint."""


class LatestPublications:
    """Keeps those of the last headers that a start reads."""

    def __init__(self) -> None:
        self._kept: deque[tuple[Sequence[StoredMember] | Sources, int]] = deque()
        self._share_count = 0

    def add(self, header: RecordHeader) -> None:
        """Take the next header."""
        own = header.sources or header.publications()
        count = (
            own.digest_count if isinstance(own, Sources) else sum([len(one.content_hashes) for one in own])
        )
        self._kept.append((own, count))
        self._share_count += count
        while self._share_count > KNOWN_SHARES_MAX:
            self._share_count -= self._kept.popleft()[1]

    def known(self) -> Known:
        """Return their shares."""
        known: Known = {}
        for own, _ in self._kept:
            for member in own.publications() if isinstance(own, Sources) else own:
                if member.content_hashes:
                    known.setdefault(member[:3], set()).update(member.content_hashes)
        return known
