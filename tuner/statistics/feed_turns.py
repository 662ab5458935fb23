"""Keeps the events of feeds that take turns, so that one index is built for all of them.

An index for the current events alone makes another feed expensive, and the build that this causes harms the
first. So the sample of a feed that a build leaves behind is remembered. It is not used yet, because most
changes are for good. Once a remembered feed comes back, builds use equal shares of all feeds that are still
seen now and then.

A feed is recognised by how often each tenant, attribute and value occurs in it. Only the attributes that
rules name count, because no other can change the index.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import islice
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample

FEEDS_MAX = 6
PROFILE_EVENTS = 512  # about as many as are observed while the whole sample is replaced
ATTRIBUTES_MAX = 512  # of one event
VALUE_MASK = (1 << 32) - 1
CHANGE_MIN = 0.25
"""The least `distance` between two feeds: that of a value whose share of the events has changed by half."""
SAME_SHARE = 0.75
"""A remembered feed is the same as another if their distance is at most this share of the latest change."""
ABSENCE_FACTOR, GONE_AFTER_S_MIN, GONE_AFTER_S_MAX = 4.0, 900.0, 8 * 86_400.0
"""A feed is gone for good after a multiple of the longest absence from which one has come back."""


class Profile(NamedTuple):
    """The hashes of the tenants, attributes and values of some events, and the share that has each."""

    traits: I8
    shares: F8

    @classmethod
    def of(cls, events: list[I8]) -> Profile:
        """Count the traits of events."""
        traits, counts = np.unique(np.concatenate([np.zeros(0, np.int64), *events]), return_counts=True)
        return cls(traits, counts / max(len(events), 1))

    def distance(self, other: Profile, attributes: I8) -> float:
        """Return the sum of the squared differences of the shares, for the traits of these attributes."""
        traits, at = np.unique(np.concatenate([self.traits, other.traits]), return_inverse=True)
        differences = np.bincount(at, np.concatenate([self.shares, -other.shares]), len(traits))
        return float(np.square(differences[np.isin(traits & ~VALUE_MASK, attributes)]).sum())


@dataclass(eq=False)
class _Feed:
    events: PayloadSample
    profile: Profile
    seen_s: float
    left_s: float = 0.0  # when a build turned to another
    has_come_back: bool = False


class FeedTurns:
    """The feeds that builds have left behind, and that of the latest build."""

    def __init__(self) -> None:
        self._recent: deque[I8] = deque(maxlen=PROFILE_EVENTS)
        self._remembered: list[_Feed] = []
        self._latest: _Feed | None = None
        self._left: _Feed | None = None  # by the latest build, and not yet remembered
        self._gone_after_s = 0.0
        self._named: I8 = np.zeros(0, np.int64)

    def observe(self, events: Iterable[tuple[int, Mapping[str, tuple[Any, ...]]]], now_s: float) -> None:
        """Take some sampled events, each with its tenant key."""
        traits = [_traits_of(tenant, values) for tenant, values in events]
        self._recent += traits
        if traits and self._latest is not None:
            profile, feeds = Profile.of(traits), [self._latest, *self._remembered]
            min(feeds, key=lambda feed: profile.distance(feed.profile, self._named)).seen_s = now_s

    def begin_build(self, sample: PayloadSample, names: Iterable[str], now_s: float) -> list[PayloadSample]:
        """Take the current events and the rules' attributes; return the other feeds to build for."""
        self._named = np.array([hash(name) & ~VALUE_MASK for name in names], np.int64)
        current = _Feed(sample.copy(), Profile.of(list(self._recent)), now_s)
        previous, self._latest, self._left = self._latest, current, None
        if previous is not None and previous.events.event_count:
            change = current.profile.distance(previous.profile, self._named)
            if change < CHANGE_MIN:
                current.has_come_back = previous.has_come_back
            else:
                previous.left_s, self._left = now_s, previous
                self._recognise(current, SAME_SHARE * change, now_s)
                if current.has_come_back or previous.has_come_back:
                    self.remember_left_feed()
        return [feed.events for feed in self._remembered if now_s - feed.seen_s < self._gone_after_s]

    def remember_left_feed(self) -> None:
        """Call it if a build has answered costly events, or dropped tables.

        Other changes, such as that of the hour in the events, would only displace the feeds that matter.
        """
        if self._left is not None:
            self._remembered = sorted([*self._remembered, self._left], key=attrgetter("seen_s"))[-FEEDS_MAX:]
        self._left = None

    def _recognise(self, current: _Feed, distance_max: float, now_s: float) -> None:
        """If the current feed is a remembered one, let it take that one's place."""
        distances = [current.profile.distance(feed.profile, self._named) for feed in self._remembered]
        if distances and min(distances) <= distance_max:
            absence_s = now_s - self._remembered.pop(int(np.argmin(distances))).left_s
            gone_after_s = min(max(ABSENCE_FACTOR * absence_s, GONE_AFTER_S_MIN), GONE_AFTER_S_MAX)
            self._gone_after_s, current.has_come_back = max(self._gone_after_s, gone_after_s), True


def _traits_of(tenant: int, values: Mapping[str, tuple[Any, ...]]) -> I8:
    traits = [_trait(TENANT_ATTRIBUTE, tenant)]
    for name, own in islice(values.items(), ATTRIBUTES_MAX):
        for value in own[:1]:
            # Measurements rarely repeat, but their first digits do.
            is_measured = type(value) is float or (type(value) is int and abs(value) >= 100)
            is_huge = type(value) is int and abs(value) > INT64_MAX  # it may not fit a float
            shown = "huge" if is_huge else f"{value:.1g}" if is_measured else str(value)
            traits += _trait(name), _trait(name, shown)
    return np.array(traits, np.int64)


def _trait(name: str, *value: object) -> int:
    """Hash an attribute into the high bits, and a value into the low ones."""
    return hash(name) & ~VALUE_MASK | hash(value) & VALUE_MASK
