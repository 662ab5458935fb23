"""The ``pipeline`` command group."""

from typing import Any

import click

from pubsub_cluster.cli.groups import CommandGroup
from pubsub_cluster.cli.pipeline.build import build
from pubsub_cluster.cli.pipeline.common import SETTINGS_KEY, key_values
from pubsub_cluster.cli.pipeline.groups import groups
from pubsub_cluster.cli.pipeline.match import match
from pubsub_cluster.cli.pipeline.pack import pack
from pubsub_cluster.cli.pipeline.prepare import prepare
from pubsub_cluster.cli.pipeline.statistics import statistics
from pubsub_cluster.cli.pipeline.stream import stream
from pubsub_cluster.pipeline.spark.failures import job_errors
from pubsub_cluster.system.platforms import require_cluster_support


class _SparkGroup(CommandGroup):
    """Reports Spark's failures as errors of the command, without the JVM's stack trace."""

    def invoke(self, ctx: click.Context) -> Any:
        with job_errors():
            return super().invoke(ctx)


@click.group(cls=_SparkGroup)
@click.option("--conf", "settings", multiple=True, metavar="NAME=VALUE", callback=key_values,
              help="A Spark setting, such as spark.jars.packages; repeatable.")  # fmt: skip
@click.pass_context
def pipeline(ctx: click.Context, settings: dict[str, str]) -> None:
    """Prepare data, build an index and match events on Spark.

    Uses local Spark unless run with `spark-submit` or SPARK_REMOTE. Needs no running pub/sub cluster.
    Inputs and outputs may be URIs that Spark can reach, such as s3a://bucket/folder.

    \b
    Example:
      pubsub-cluster pipeline prepare subscriptions rules.ndjson --output prepared
      pubsub-cluster pipeline build prepared/subscriptions --output layout
      pubsub-cluster pipeline match events/ --layout layout --output matches
    """
    require_cluster_support("matching on Spark")
    ctx.meta[SETTINGS_KEY] = settings


for command in (prepare, statistics, build, match, stream, groups, pack):
    pipeline.add_command(command)
