"""``pipeline pack``: one archive with all that Spark's executors need."""

import shlex
from pathlib import Path

import click

from pubsub_cluster.cli.common import emit_json, json_option, note
from pubsub_cluster.cli.output.render import counted, size
from pubsub_cluster.cli.output.terminal import echo_lines
from pubsub_cluster.pipeline.io.paths import has_scheme


@click.command()
@click.option("--output", default="pubsub-env.tar.gz", show_default=True, metavar="FILE",
              help="The archive; replaces an earlier one.")  # fmt: skip
@click.option("--master", metavar="URL", help="Spark master for the printed command [default: Spark's own].")
@click.option("--include", multiple=True, metavar="LIBRARY",
              help="Also pack this installed library, for your own functions; repeatable.")  # fmt: skip
@json_option
def pack(output: str, master: str | None, include: tuple[str, ...], as_json: bool) -> None:
    """Pack this package and its compiled kernels for executors.

    Prints the `spark-submit` command that uses the archive. Add a step to it, such as `match events ...`.
    The executors need Spark and the same minor version of Python, and compile nothing.

    \b
    Example:
      pubsub-cluster pipeline pack --master spark://host:7077
      pubsub-cluster pipeline pack --output build/env.tar.gz --include scikit-learn
    """
    from pubsub_cluster.pipeline.spark import archive

    if has_scheme(output):
        raise click.BadParameter("give a local file; spark-submit sends it on", param_hint="--output")
    packed = archive.pack(Path(output), include)
    options = [*(("--master", master) if master else ()), *archive.submit_options(packed.archive)]
    command = ["spark-submit", *options, str(Path(__file__).parents[1] / "__main__.py"), "pipeline"]
    if as_json:
        emit_json({**packed._asdict(), "archive": str(packed.archive), "command": command})
        return
    kernels = counted(packed.kernels, "kernel")
    note(f"Packed {output}: {size(packed.size_bytes)}, with {kernels} for {packed.cpu}.")
    note(f"Executors need {packed.python}. Add a step, such as `match events ...`, to this command:")
    echo_lines(shlex.join(command))
