"""The price alerts and ticks of an exchange, and the notifications that they should cause.

There are few symbols and many thresholds, and prices move a little. So a tick matches many alerts, nearly all
of which the tick before it matched too.
"""

import itertools
from collections import defaultdict
from random import Random
from typing import Any, NamedTuple

import numpy as np

SYMBOLS = [f"S{rank}" for rank in range(200)]
POPULARITY = list(itertools.accumulate(1 / (rank + 1) for rank in range(len(SYMBOLS))))
PASSED_SHARE = 0.1
"""Of the alerts, these are matched by the opening price."""
DISTANCE_MAX, STEP, CLEARING_MARGIN = 0.3, 0.0001, 0.01
KEY, COOLDOWN, CLEAR_WHEN, GUIDE = "key", "cooldown_s", "clear_when", "event_time"

Tick = dict[str, Any]
Told = tuple[int, float]
"""The number of an alert, and the price of the tick that its owner is told of."""


class Alert(NamedTuple):
    """A wish to hear when a price is above `level` (`sign` 1) or below it (-1)."""

    symbol: str
    sign: int
    level: float

    @property
    def clearing_level(self) -> float:
        """With ``clear_when``, the price must come back beyond this."""
        return float(f"{self.level * (1 - self.sign * CLEARING_MARGIN):.5g}")

    def rule(self, has_clear_when: bool) -> dict[str, str]:
        """Return the fields of its subscription."""
        beyond, back = (">", "<") if self.sign > 0 else ("<", ">")
        rule = {"expr": f"symbol = '{self.symbol}' AND price {beyond} {self.level}"}
        return {**rule, "clear_when": f"price {back} {self.clearing_level}"} if has_clear_when else rule


class Exchange:
    """Draws `size` alerts, and then ticks. Popular symbols have more of both."""

    def __init__(self, rng: Random, size: int) -> None:
        self._rng = rng
        self._prices = {symbol: 10 ** rng.uniform(1, 4) for symbol in SYMBOLS}
        self.opening = [{"symbol": symbol, "price": price} for symbol, price in self._prices.items()]
        self.alerts = [self._alert(symbol) for symbol in rng.choices(SYMBOLS, cum_weights=POPULARITY, k=size)]

    def ticks(self, count: int) -> list[Tick]:
        """Continue the random walk of the prices."""
        ticks = []
        for symbol in self._rng.choices(SYMBOLS, cum_weights=POPULARITY, k=count):
            self._prices[symbol] *= self._rng.gauss(1, STEP)
            ticks.append({"symbol": symbol, "price": self._prices[symbol]})
        return ticks

    def _alert(self, symbol: str) -> Alert:
        sign, distance = self._rng.choice((1, -1)), self._rng.uniform(0, DISTANCE_MAX)
        side = -sign if self._rng.random() < PASSED_SHARE else sign
        return Alert(symbol, sign, float(f"{self._prices[symbol] * (1 + side * distance):.4g}"))


class Oracle:
    """Tests every alert of a tick's symbol. A cooldown outlasts the run."""

    def __init__(self, alerts: list[Alert], mode: str) -> None:
        self._mode = mode
        rows = defaultdict(list)
        for number, one in enumerate(alerts):
            rows[one.symbol].append((number, one.sign, one.sign * one.level, one.sign * one.clearing_level))
        self._columns = {symbol: np.array(own).T.copy() for symbol, own in rows.items()}
        self._is_silent = {symbol: np.zeros(len(own), np.bool_) for symbol, own in rows.items()}

    def follow(self, ticks: list[Tick]) -> tuple[list[Told], int]:
        """Return the sorted notifications of the next ticks, and the number of their matches."""
        told: list[Told] = []
        match_count = 0
        for symbol, price in (tick.values() for tick in ticks if tick["symbol"] in self._columns):
            (number, sign, level, clearing_level), was_silent = self._columns[symbol], self._is_silent[symbol]
            signed = sign * price
            matches = signed > level
            is_silent = matches if self._mode == KEY else matches | was_silent
            is_told = matches & ~was_silent
            if self._mode == CLEAR_WHEN:
                is_cleared = was_silent & (signed < clearing_level)
                is_told, is_silent = is_told | is_cleared, is_silent & ~is_cleared
            self._is_silent[symbol] = is_silent
            told += [(int(one), price) for one in number[is_told]]
            match_count += int(np.count_nonzero(matches))
        return sorted(told), match_count
