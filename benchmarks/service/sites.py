"""The measured sites, and what the benchmark needs to know of each."""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple, Protocol

from benchmarks.service import log_alerts, price_alerts
from benchmarks.workloads.marketplace import Event, listing, saved_search, words_in


class Form(Protocol):
    """What a user has filled in."""

    @property
    def key(self) -> str:
        """One of the `Site.keys` of every event that matches."""

    def expression(self) -> Any:
        """Return the rule to subscribe."""

    def matches(self, event: Event, keys: set[str], /) -> bool:
        """Decide in plain Python for an event that has `key` among its `keys`."""

    def wanted(self) -> Event:
        """Return fields that make nearly any event match."""


class Site(NamedTuple):
    """How to draw a form and an event, given the number of users, and how to find an event's candidates."""

    form: Callable[[Random, int], Form]
    event: Callable[[Random, int], Event]
    keys: Callable[[Event], set[str]]


SITES = {
    "marketplace": Site(lambda rng, _: saved_search(rng), lambda rng, _: listing(rng), words_in),
    "log-alerts": Site(log_alerts.alert, log_alerts.line, lambda event: {event["service"]}),
    "price-alerts": Site(price_alerts.alert, price_alerts.offer, lambda event: {event["product"]}),
}
