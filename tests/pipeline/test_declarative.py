"""`match` in Spark Declarative Pipelines, whose query functions may not read a schema."""

import os
import subprocess
import sys

DEFINITIONS = """
from pyspark import pipelines as dp
from pyspark.sql import SparkSession
from pubsub_cluster import CallerError
from pubsub_cluster.pipeline import match

spark = SparkSession.active()
RULES = [
    {"id": "expensive", "owner": "ann", "expr": "Price > 25", "metadata": {"mail": True}},
    {"id": "noon", "expr": "placed = '2011-03-30 12:00' AND paid = price"},
    {"id": "padded", "expr": "country = 'UK' AND price = 0"},
    {"id": "typo", "expr": "price = '5'"},
    {"id": "collated", "expr": "buyer = 'ann'"},
]
WINDOWS = ["price > 25", {"expr": "price > 25", "valid_from": "2011-03-30T12:30:00Z"}]

@dp.materialized_view
def declared_orders():
    return spark.range(5, numPartitions=1).selectExpr(
        "id AS event_id", "id * 10 AS price", "id * 10 AS paid",
        "timestamp_seconds(1301475600 + 3600 * id) AS placed"
    )

def orders(read):
    rows = read.table("declared_orders").selectExpr("*", "collate('ann', 'UTF8_LCASE') AS buyer")
    return rows.crossJoin(spark.read.table("declared_countries"))

@dp.materialized_view(spark_conf={"spark.sql.session.timeZone": "Europe/Berlin"})
def declared_alerts():
    try:
        match(orders(spark.read), spark.read.table("declared_countries"))
    except CallerError as error:
        print(error.remedy)
    options = {"ids": True, "owners": True, "metadata": True, "keep": {"*": "*", "paid": "sum"}}
    return orders(spark.read).transform(match, RULES, skip_invalid_rules=True, **options)

@dp.table
def declared_stream():
    return match(spark.readStream.table("declared_orders"), WINDOWS, keep=["event_id"], at_us="placed")
"""


def test_match_defines_a_materialized_view_and_a_streaming_table(spark, connect_url, tmp_path):
    spark.sql(f"CREATE TABLE declared_countries (country CHAR(4)) USING parquet LOCATION '{tmp_path}/uk'")
    spark.sql("INSERT INTO declared_countries VALUES ('UK')")
    (tmp_path / "steps.py").write_text(DEFINITIONS)
    (tmp_path / "spark-pipeline.yml").write_text(
        f"name: shop\nstorage: {(tmp_path / 'state').as_uri()}\n"
        "libraries:\n  - glob:\n      include: steps.py\n"
    )
    done = subprocess.run(
        [sys.executable, "-m", "pyspark.pipelines.cli", "run"],
        cwd=tmp_path, env=os.environ | {"SPARK_REMOTE": connect_url},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Read it outside the function" in done.stdout
    alerts = spark.table("declared_alerts")
    assert alerts.columns == [
        "event_id", "price", "placed", "buyer", "country", "sum", "rule_id", "owner", "metadata",
    ]  # fmt: skip
    assert sorted(map(tuple, alerts.select("event_id", "rule_id", "owner", "metadata", "sum").collect())) == [
        (0, "padded", "default", None, 0),
        (1, "noon", "default", None, 10),
        (3, "expensive", "ann", '{"mail":true}', 30),
        (4, "expensive", "ann", '{"mail":true}', 40),
    ]
    assert sorted(map(tuple, spark.table("declared_stream").collect())) == [(3, "s1"), (4, "s1"), (4, "s2")]
