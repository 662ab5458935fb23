"""Times every feature through each interface, beside what a user would otherwise write.

    python -m benchmarks.breadth [--only files rules/regex] [--scale 0.1]

Times are the CPU time of all processes, also of the cluster. Rows of bulk changes go on until the cluster
is idle, which adds 0.2 s or more to their wall time. Baselines do less than we do, so a ratio ranks the gaps
and is no verdict. To find what grows faster than its input, run two scales. To measure another checkout, copy
this folder into it. It needs Linux and the development dependencies.

The groups:
"""

import contextlib
import os
import tempfile
import warnings
from collections.abc import Iterator
from unittest import mock

from benchmarks.breadth import matching, rules, starting, typescript, using
from benchmarks.breadth.meter import Meter
from pubsub_cluster.papers.common.measuring.record import ROOT
from pubsub_cluster.papers.common.measuring.runner import Options, Results, UsageError, benchmark, option
from pubsub_cluster.workers.precompile import precompile

_GROUPS = (
    *(starting.start, starting.cold, matching.files, matching.events, matching.few),
    *(rules.rules, rules.loading, rules.store, using.admin, using.inspect, using.queues),
    typescript.typescript,
)
GROUPS = {group.__name__: group for group in _GROUPS}
__doc__ += "".join(f"  {name:11}{group.__doc__}\n" for name, group in GROUPS.items())


@benchmark(
    "breadth",
    option("--only", nargs="+", default=GROUPS, metavar="GROUP[/TEXT]", help="the rows with this text"),
    scale=1.0,
    seed=1,
)
def main(options: Options) -> Iterator[Results]:
    """Run each group in an empty folder."""
    texts: dict[str, list[str]] = {}
    for name, _, text in (one.partition("/") for one in options.only):
        texts.setdefault(name, []).append(text)
    if unknown := texts.keys() - GROUPS:
        raise UsageError(f"no such group: {', '.join(sorted(unknown))}")
    precompile()
    for name in texts:
        meter = Meter(Results(name, seed=options.seed), texts[name], options.scale, options.seed)
        with tempfile.TemporaryDirectory(prefix="psc-") as folder, contextlib.chdir(folder):
            variables = {
                "PYTHONPATH": str(ROOT),
                "PYTHONDONTWRITEBYTECODE": "",
                "OPENBLAS_NUM_THREADS": "1",
                "PUBSUB_CLUSTER_PROGRESS": "0",
                "PUBSUB_CLUSTER_WAIT_FOR_KERNELS": "0",
                # No command may find the user's own cluster.
                "PUBSUB_CLUSTER_DATA": os.path.join(folder, "none"),
                "PUBSUB_CLUSTER_ENDPOINT": "",
            }
            with mock.patch.dict(os.environ, variables), warnings.catch_warnings(action="ignore"):
                GROUPS[name](meter)
        yield meter.results


if __name__ == "__main__":
    raise SystemExit(main())
