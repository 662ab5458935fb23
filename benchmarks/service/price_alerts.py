"""Simple rules: a product that is in stock at or below a price, perhaps only new or only in some shops."""

from random import Random
from typing import Any, NamedTuple

from benchmarks.service.popularity import rank
from benchmarks.workloads.marketplace import Event
from pubsub_cluster import attr

ALERTS_PER_PRODUCT, SHOP_COUNT = 10, 50


class PriceAlert(NamedTuple):
    """One alert. `key` is its product."""

    key: str
    price: float
    only_new: bool
    shops: list[str]

    def expression(self) -> Any:
        """Return the rule to subscribe."""
        found = (attr("product") == self.key) & (attr("price") <= self.price) & (attr("stock") > 0)
        if self.only_new:
            found &= attr("condition") == "new"
        if self.shops:
            found &= attr("shop").is_in(self.shops)
        return found

    def matches(self, event: Event, _keys: set[str], /) -> bool:
        """Decide in plain Python for an offer of its product."""
        return bool(
            event["price"] <= self.price
            and event["stock"] > 0
            and (not self.only_new or event["condition"] == "new")
            and (not self.shops or event["shop"] in self.shops)
        )

    def wanted(self) -> Event:
        """Return the fields that make an offer match."""
        shop = {"shop": self.shops[-1]} if self.shops else {}
        return {"product": self.key, "price": self.price, "stock": 1, "condition": "new", **shop}


def alert(rng: Random, size: int) -> PriceAlert:
    """Draw one of `size` alerts."""
    product, usual = _product(rng, size)
    shops = sorted({_shop(rng) for _ in range(3)}) if rng.random() < 0.2 else []
    return PriceAlert(product, round(usual * rng.uniform(0.6, 0.95), 2), rng.random() < 0.5, shops)


def offer(rng: Random, size: int) -> Event:
    """Draw a shop's new price for a product."""
    product, usual = _product(rng, size)
    return {
        "product": product,
        "price": round(usual * rng.lognormvariate(0, 0.15), 2),
        "stock": rng.randrange(10),
        "condition": "new" if rng.random() < 0.8 else "used",
        "shop": _shop(rng),
    }


def _product(rng: Random, size: int) -> tuple[str, float]:
    """Draw a product; return it with its usual price, from 10 to 1,000."""
    number = rank(rng, size // ALERTS_PER_PRODUCT)
    return f"sku-{number:07d}", 10 * 100 ** (number * 0.618034 % 1)


def _shop(rng: Random) -> str:
    return f"shop-{rank(rng, SHOP_COUNT)}"
