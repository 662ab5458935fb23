"""A shop's nightly job, from a table of rules and a year's order lines to their matches.

The lines are generated, in the numbers of the Online Retail data set. Unlike in `flights`, the pipeline's
time includes reading and compiling the rules.
"""

import itertools
import string
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from pyspark.sql import SparkSession

from benchmarks.spark.costs.answers import SameAnswers
from pubsub_cluster.papers.common.measuring.runner import Results, alternate
from pubsub_cluster.pipeline.batch import match

SEED = 1
LINES, RULES = 541_909, 60_000
PRODUCTS, CUSTOMERS, COUNTRIES, WORDS, INVOICES = 4_070, 4_372, 38, 2_000, 25_900
PACKS, PACK_SHARES = (1, 2, 3, 4, 6, 12, 24, 48, 96), (0.29, 0.16, 0.08, 0.08, 0.14, 0.16, 0.06, 0.02, 0.01)
FIRST_HOUR, HOURS = np.datetime64("2010-12-01T00", "h"), 373 * 24
ROW_GROUP_ROWS = 60_000
CHANGED, UNCHANGED, SQL = "changed rules", "unchanged rules", "Spark SQL"


class Shape(NamedTuple):
    """A kind of rule as text, and as the condition that joins the lines `e` to a table `r` of constants."""

    text: str
    join: str


SHAPES = {
    "price": Shape(
        "product = '{product}' AND price <= {price}", "e.product = r.product AND e.price <= r.price"
    ),
    "customers": Shape(
        "customer IN {customers} AND quantity >= {quantity}",
        "e.customer = r.customer AND e.quantity >= r.quantity",
    ),
    "phrase": Shape(
        "description CONTAINS '{phrase}' AND country = '{country}'",
        "e.country = r.country AND contains(e.description, r.phrase)",
    ),
    "total": Shape(
        "product = '{product}' AND price * quantity >= {total}",
        "e.product = r.product AND e.price * e.quantity >= r.total",
    ),
    "period": Shape(
        "product = '{product}' AND placed BETWEEN TIMESTAMP '{since}' AND TIMESTAMP '{until}'",
        "e.product = r.product AND e.placed BETWEEN r.since AND r.until",
    ),
}


class Shop:
    """Draws order lines and rules. A few products, customers and countries have most of the lines."""

    def __init__(self, seed: int) -> None:
        random = self.random = np.random.default_rng(seed)
        letters = list(string.ascii_uppercase)
        words = ["".join(random.choice(letters, random.integers(3, 9))) for _ in range(WORDS)]
        self.words = [
            [words[at] for at in self._skewed(WORDS, size)] for size in random.integers(3, 7, PRODUCTS)
        ]
        self.products = [str(20_000 + number) for number in range(PRODUCTS)]
        self.countries = [f"Country {number}" for number in range(COUNTRIES)]
        self.cents = np.maximum(random.lognormal(5.4, 0.9, PRODUCTS).astype(np.int64), 10)

    def _skewed(self, count: int, size: int) -> Any:
        weights = 1 / (np.arange(count) + count / 50)
        return self.random.choice(count, size, p=weights / weights.sum())

    def lines(self, count: int) -> pa.Table:
        """Return lines in the order of time. A quarter have no customer, and 91% are from one country."""
        random = self.random
        invoice, product = np.sort(random.integers(0, INVOICES, count)), self._skewed(PRODUCTS, count)
        minutes = np.sort(random.integers(0, HOURS * 60, INVOICES)).astype("timedelta64[m]")
        country = random.integers(1, COUNTRIES, INVOICES) * (random.random(INVOICES) > 0.91)
        customer, is_guest = 12_000 + self._skewed(CUSTOMERS, INVOICES), random.random(INVOICES) < 0.25
        percent = random.choice([70, 85, 100, 200], count, p=[0.02, 0.05, 0.73, 0.2])
        prices = list(map(_money, self.cents[product] * percent // 100))
        placed = (FIRST_HOUR + minutes)[invoice].astype("datetime64[us]")
        return pa.table(
            {
                "event_id": np.arange(count),
                "product": pa.array(self.products).take(product),
                "description": pa.array([" ".join(one) for one in self.words]).take(product),
                "customer": pa.array(customer[invoice], mask=is_guest[invoice]),
                "country": pa.array(self.countries).take(country[invoice]),
                "quantity": random.choice(PACKS, count, p=PACK_SHARES).astype(np.int32),
                "price": pa.array(prices, pa.decimal128(10, 2)),
                "placed": pa.array(placed, pa.timestamp("us", "UTC")),
            }
        )

    def constants(self, shape: str) -> dict[str, Any]:
        """Return those of one rule."""
        draw = self.random.integers
        at = draw(PRODUCTS)
        product, cents = {"product": self.products[at]}, self.cents[at]
        if shape == "price":
            return product | {"price": _money(cents * draw(60, 96) // 100)}
        if shape == "customers":
            customers = 12_000 + self.random.choice(CUSTOMERS, draw(2, 6), replace=False)
            return {"customers": tuple(customers.tolist()), "quantity": PACKS[draw(7, 9)]}
        if shape == "phrase":
            phrase = " ".join(self.words[at][draw(len(self.words[at]) - 1) :][:2])
            return {"phrase": phrase, "country": self.countries[draw(COUNTRIES)]}
        if shape == "total":  # a pack size times the usual price, so ties are frequent
            return product | {"total": _money(cents * PACKS[draw(6, 9)])}
        since = FIRST_HOUR + draw(HOURS)
        return product | {"since": since.item(), "until": (since + draw(4, 7 * 24)).item()}


def _money(cents: int) -> Decimal:
    return Decimal(int(cents)).scaleb(-2)


def write_inputs(folder: Path, line_count: int, rule_count: int) -> pa.Table:
    """Write ``lines`` and a table of constants for each shape. Return the same rules as text."""
    shop, rules = Shop(SEED), list[dict[str, str]]()
    pq.write_table(shop.lines(line_count), folder / "lines", row_group_size=ROW_GROUP_ROWS)
    tables: dict[str, list[dict[str, Any]]] = {name: [] for name in SHAPES}
    for number, name in zip(range(rule_count), itertools.cycle(SHAPES)):
        row = {"id": str(number), **shop.constants(name)}
        rules.append({"id": row["id"], "expr": SHAPES[name].text.format(**row)})
        customers = row.pop("customers", None)
        tables[name] += [row] if customers is None else [row | {"customer": one} for one in customers]
    for name, rows in tables.items():
        pq.write_table(pa.Table.from_pylist(rows), folder / name)
    return pa.Table.from_pylist(rules)


def compare(spark: SparkSession, folder: Path, line_count: int, rule_count: int, rounds: int) -> Results:
    """Return the CPU time of the whole job, and check after each run that all have one answer."""
    folder.mkdir()
    rules, nights = write_inputs(folder, line_count, rule_count), itertools.count()
    spark.conf.set("spark.sql.session.timeZone", "UTC")

    def matched(output: str) -> None:
        lines = spark.read.parquet(str(folder / "lines"))
        found = match(lines, spark.read.parquet(str(folder / "rules")))
        found.selectExpr("event_id", "rule_id id").write.parquet(output)

    def joined(output: str) -> None:
        spark.read.parquet(str(folder / "lines")).createOrReplaceTempView("lines")
        joins = (
            f"SELECT /*+ BROADCAST(r) */ e.event_id, r.id FROM lines e JOIN parquet.`{folder / name}` r "
            f"ON {shape.join}"
            for name, shape in SHAPES.items()
        )
        spark.sql(" UNION ALL ".join(joins)).write.parquet(output)

    def changed() -> float:
        # With other owners, neither the driver nor a worker can use what it has compiled before.
        night = next(nights)
        owners = pa.array([f"user-{night}-{number // 3}" for number in range(rule_count)])
        pq.write_table(rules.append_column("owner", owners), folder / "rules")
        return answers.cpu_s(CHANGED, matched)

    answers = SameAnswers(folder / "output", "id", rule_count)
    calls: dict[str, Callable[[], float]] = {
        CHANGED: changed,
        UNCHANGED: lambda: answers.cpu_s(UNCHANGED, matched),
        SQL: lambda: answers.cpu_s(SQL, joined),
    }
    seconds = alternate(calls, rounds, warm_up=1)
    results = Results(f"{line_count:,} order lines", rule_count, SEED, {f"{CHANGED} / {SQL}": "<= 0.5"})
    results.add("matches", "", answers.row_count)
    for name, values in seconds.items():
        results.add(name, "s", *values)
    for name in (CHANGED, UNCHANGED):
        results.add_ratio(f"{name} / {SQL}", seconds[name], seconds[SQL])
    return results
