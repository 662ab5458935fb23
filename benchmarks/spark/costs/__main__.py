"""The CPU time of the Spark pipeline: ``python -m benchmarks.spark.costs``.

`orders` compares a whole job, which compiles its rules, with Spark SQL. `joins` compares matching against a
built layout with Spark SQL and DuckDB, and `write_result` with a plain write. `build` compares a small build
under two settings of Spark. `command` measures the fixed cost of a local command. `backtests` compares a
backtest with a pandas job.
"""

import tempfile
from collections.abc import Iterator
from pathlib import Path

from benchmarks.spark.costs import backtests, orders, small_command
from benchmarks.spark.costs.flights import Flights
from pubsub_cluster.papers.common.measuring.runner import Options, Results, benchmark, option, positive
from pubsub_cluster.pipeline.spark.session import local_session

CORES = 2
PARTS = ("orders", "backtests", "joins", "build", "command")
EXTRA_SHORT_ROUNDS = 4
"""A job that takes only a few seconds can afford more rounds."""


@benchmark(
    "spark_costs",
    option("--parts", nargs="+", choices=PARTS, default=PARTS),
    option("--rules", nargs="+", type=positive, default=[1_000, 100_000]),
    events=1_010_328,
    order_lines=orders.LINES,
    order_rules=orders.RULES,
    readings=backtests.READINGS,
    rounds=3,
)
def main(options: Options) -> Iterator[Results]:
    """Measure the chosen parts."""
    with tempfile.TemporaryDirectory() as scratch:
        if "orders" in options.parts:
            with local_session(CORES) as spark:
                sizes = options.order_lines, options.order_rules
                yield orders.compare(spark, Path(scratch, "orders"), *sizes, options.rounds)
        if "backtests" in options.parts:
            with local_session(CORES) as spark:
                rounds = options.rounds + EXTRA_SHORT_ROUNDS
                yield backtests.compare(spark, Path(scratch, "backtests"), options.readings, rounds)
        if {"joins", "build"} & set(options.parts):
            with local_session(CORES) as spark:
                flights = Flights(spark, Path(scratch), options.events)
                if "joins" in options.parts:
                    yield from (flights.compare(count, options.rounds) for count in options.rules)
                if "build" in options.parts:
                    yield flights.small_build(options.rounds + EXTRA_SHORT_ROUNDS)
        if "command" in options.parts:  # last, when the kernels are compiled
            yield small_command.measure(Path(scratch), options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
