"""The messages by which the coordinator has the tuner check the feeds."""

import msgspec


class CheckFeeds(msgspec.Struct, tag="check_feeds", frozen=True):
    """Coordinator: compare the sampled events with the rules as of (counts, version)."""

    counts: tuple[int, ...]
    version: int
    catalogue_segment: str
    now_us: int


class FeedFaults(msgspec.Struct, tag="feed_faults", frozen=True):
    """Tuner: tenants and attributes, by kind of fault. Unless `is_complete`, rules are left to search."""

    found: dict[str, list[tuple[str, str]]]
    is_complete: bool
