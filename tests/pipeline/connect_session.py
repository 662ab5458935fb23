"""Runs commands of the pipeline in one session of Spark Connect, at ``SPARK_REMOTE``.

Reads a JSON list of commands, each a list of arguments; writes one of exit codes and outputs.
"""

import json
import sys

from click.testing import CliRunner

from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.pipeline.spark.session import get_session


def main() -> None:
    """Run the commands from standard input."""
    done = [CliRunner().invoke(pipeline, arguments) for arguments in json.load(sys.stdin)]
    reported = [[one.exit_code, one.stdout, str(one.exception or "")] for one in done]
    json.dump({"session": type(get_session()).__module__, "commands": reported}, sys.stdout)


if __name__ == "__main__":
    main()
