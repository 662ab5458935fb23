"""``precompile``: compile the kernels ahead of their first use."""

import os
import time
from pathlib import Path

import click

from pubsub_cluster.cli.common import emit_json, json_option
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.output.terminal import echo


@click.command()
@click.option(
    "--engine",
    "engines",
    metavar="NAME",
    multiple=True,
    help="Also compile this matcher, for `start --engine NAME`. May be repeated.",
)
@json_option
def precompile(engines: tuple[str, ...], as_json: bool) -> None:
    """Compile all kernels ahead of their first use.

    They are stored in $PUBSUB_CLUSTER_CACHE, by default ~/.cache/pubsub-cluster. Afterwards the cache may be
    moved or made read-only, and one built by root serves every user.

    \b
    Example:
      pubsub-cluster precompile
      PUBSUB_CLUSTER_CACHE=/opt/pubsub-cache pubsub-cluster precompile

    The code is specific to this CPU model. For an image that runs on other x86 machines, set
    NUMBA_CPU_NAME=x86-64-v3 and NUMBA_CPU_FEATURES="" both here and at run time:
    docs/operations/deploy.md.
    """
    from pubsub_cluster.system.users import become_owner_of
    from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE

    if named := os.environ.get(CACHE_VARIABLE):  # a service could not renew files of root
        become_owner_of(Path(named, "kernels"))

    from pubsub_cluster.workers.precompile import precompile as fill_cache

    begin_s = time.monotonic()
    result = fill_cache(_matchers(engines))
    seconds = round(time.monotonic() - begin_s, 1)
    if as_json:
        emit_json({**result._asdict(), "folder": str(result.folder), "seconds": seconds})
    else:
        kernels = counted(len(result.files), "kernel")
        echo(f"{kernels} for {result.cpu} in {result.folder}: {result.compiled} new, {seconds} s.")


def _matchers(engines: tuple[str, ...]) -> list[str]:
    """Return the engines other than the default one; refuse an unknown name before anything compiles."""
    from pubsub_cluster.system.entry_points import engine_plugin

    names = [name for name in engines if name != "layout"]
    for name in names:
        if name not in (known := engine_plugin().MATCHERS):
            raise click.BadParameter(
                f"{name!r} is not one of layout, {', '.join(known)}.", param_hint="--engine"
            )
    return names
