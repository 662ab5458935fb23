"""The saved searches and listings of a marketplace like that of ``examples/marketplace.py``.

Both ``benchmarks.service`` and ``benchmarks.peers`` draw from here.
"""

import itertools
import math
from random import Random
from typing import Any, NamedTuple

from pubsub_cluster import attr, point, search

Event = dict[str, Any]
SYLLABLES = [c + v for c in "bdfgkmnprtvz" for v in "aou"]  # no English ending, so a word is its own stem
WORDS = ["".join(parts) for parts in itertools.product(SYLLABLES, repeat=3)]
Random(0).shuffle(WORDS)
IN_TEXTS = list(itertools.accumulate(1 / (rank + 3) for rank in range(len(WORDS))))
IN_SEARCHES = list(itertools.accumulate((rank > 100) / (rank + 300) for rank in range(len(WORDS))))
TOWNS = [(47 + n * 0.618 % 8, 6 + n * 0.414 % 9) for n in range(500)]
BY_SIZE = list(itertools.accumulate(1 / (rank + 5) for rank in range(len(TOWNS))))
EARTH_RADIUS_KM = 6371.0088


class Search(NamedTuple):
    """What a user has filled in. `circle` is a latitude, a longitude and a radius in km."""

    words: list[str]
    without: list[str]
    price: int | None
    categories: list[str]
    circle: tuple[float, float, int] | None

    @property
    def key(self) -> str:
        """A word that every matching listing has."""
        return self.words[0]

    @property
    def typed(self) -> str:
        """The text in the search box."""
        return " ".join(self.words + [f"-{word}" for word in self.without])

    def box(self) -> tuple[float, float, float, float]:
        """Return the west, south, east and north of a box around the circle, or else of the world."""
        if not self.circle:
            return -180, -90, 180, 90
        lat, lon, km = self.circle
        half_height = math.degrees(1.001 * km / EARTH_RADIUS_KM)
        half_width = half_height / math.cos(math.radians(abs(lat) + half_height))
        return lon - half_width, lat - half_height, lon + half_width, lat + half_height

    def beyond_km(self, event: Event) -> float:
        """Return how far a listing is outside the circle; negative within it."""
        return (
            _km(event["lat"], event["lon"], *self.circle[:2]) - self.circle[2] if self.circle else -math.inf
        )

    def expression(self) -> Any:
        """Return the rule to subscribe."""
        found = search(self.typed, fields=["title", "text"], stemmed="english") & (attr("status") == "live")
        if self.price:
            found &= attr("price") <= self.price
        if self.categories:
            found &= attr("category").is_in(self.categories)
        if self.circle:
            lat, lon, km = self.circle
            found &= point("lat", "lon").within(meters=km * 1_000, lat=lat, lon=lon)
        return found

    def matches(self, event: Event, words: set[str], /) -> bool:
        """Decide in plain Python; `words` are those of `words_in`."""
        return (
            (not self.categories or event["category"] in self.categories)
            and words.issuperset(self.words)
            and words.isdisjoint(self.without)
            and event["status"] == "live"
            and (not self.price or event["price"] <= self.price)
            and self.beyond_km(event) <= 0
        )

    def wanted(self) -> Event:
        """Return the fields that make a listing match, unless its text has an excluded word."""
        fields: Event = {"title": " ".join(self.words), "price": self.price or 0}
        if self.categories:
            fields["category"] = self.categories[-1]
        if self.circle:
            fields["lat"], fields["lon"], _ = self.circle
        return fields


def saved_search(rng: Random) -> Search:
    """Draw a search."""
    return Search(
        rng.choices(WORDS, cum_weights=IN_SEARCHES, k=rng.choice((1, 1, 2, 2, 3))),
        rng.choices(WORDS, cum_weights=IN_SEARCHES, k=rng.random() < 0.1),
        rng.randrange(10, 2_000, 10) if rng.random() < 0.6 else None,
        [f"c{rng.randrange(100)}" for _ in range(rng.choice((0, 1, 1, 1, 1, 1, 2, 2, 3, 3)))],
        (*_place(rng), rng.choice((5, 10, 25, 50, 100))) if rng.random() < 0.7 else None,
    )


def listing(rng: Random) -> Event:
    """Draw a listing."""
    title, text = (" ".join(rng.choices(WORDS, cum_weights=IN_TEXTS, k=count)) for count in (6, 40))
    facts = {"price": rng.randrange(2_000), "category": f"c{rng.randrange(100)}", "status": "live"}
    lat, lon = _place(rng)
    return {"title": title, "text": text, **facts, "lat": lat, "lon": lon}


def words_in(event: Event) -> set[str]:
    """Return the words of a listing."""
    return set(f"{event['title']} {event['text']}".split())


def _place(rng: Random) -> tuple[float, float]:
    lat, lon = rng.choices(TOWNS, cum_weights=BY_SIZE)[0]
    return round(rng.gauss(lat, 0.05), 4), round(rng.gauss(lon, 0.05), 4)


def _km(*degrees: float) -> float:
    a, b, c, d = map(math.radians, degrees)
    haversine = math.sin((c - a) / 2) ** 2 + math.cos(a) * math.cos(c) * math.sin((d - b) / 2) ** 2
    return 2 * EARTH_RADIUS_KM * math.asin(math.sqrt(haversine))
