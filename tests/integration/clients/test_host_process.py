"""No entrance of the library changes a setting of the process that uses it."""

import os
import subprocess
import sys

import pytest

# A fresh process, since imports count too. What other libraries do at their own import is not our change.
PROGRAM = """
import asyncio, csv, ctypes, gc, locale, logging, os, resource, signal, socket, sys, threading, warnings
from pathlib import Path
from unittest import mock
import numba, numpy, zmq
{imports}

def native_handler():
    ctypes.pythonapi.sigaction(int(signal.SIGINT), None, action := ctypes.create_string_buffer(256))
    return action.raw[:8]

def state():
    os.umask(umask := os.umask(0o22))
    root, own = logging.getLogger(), logging.getLogger("pubsub_cluster")
    return {{
        **{{f"${{name}}": value for name, value in os.environ.items()}},
        "warnings": (list(warnings.filters), warnings.showwarning),
        "signals": ([signal.getsignal(one) for one in signal.valid_signals()], native_handler()),
        "blocked": signal.pthread_sigmask(signal.SIG_BLOCK, ()),
        "logging": [(one.level, list(one.handlers), one.manager.disable) for one in (root, own)],
        "gc": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count() > frozen),
        "interpreter": (sys.getswitchinterval(), sys.getrecursionlimit(), list(sys.path)),
        "csv": csv.field_size_limit(),
        "hooks": (sys.excepthook, threading.excepthook, sys.unraisablehook),
        "system": (os.getcwd(), umask, os.nice(0), resource.getrlimit(resource.RLIMIT_NOFILE)),
        "libraries": (numpy.geterr(), socket.getdefaulttimeout(), locale.setlocale(locale.LC_ALL)),
    }}

def watch(module, name):
    # A change that is undone later still reaches the other threads meanwhile.
    def call(*arguments, real=getattr(module, name), **options):
        frame = sys._getframe(1)
        while frame.f_globals["__name__"] in ("os", "collections.abc", "_collections_abc"):
            frame = frame.f_back
        if (caller := frame.f_globals["__name__"]).startswith("pubsub_cluster"):
            print(caller, "calls", name)
        return real(*arguments, **options)
    setattr(module, name, call)

for module, name in (gc, "disable"), (gc, "set_threshold"), (warnings, "catch_warnings"):
    watch(module, name)
for module, name in (os, "putenv"), (signal, "signal"):
    watch(module, name)
folder, frozen = Path(sys.argv[1]), gc.get_freeze_count()
RULE, EVENT = {{"id": "r", "expr": "a > 1"}}, {{"a": 2}}
before = state()
import pubsub_cluster as ps
{use}
after = state()
print(*[name for name in before.keys() | after.keys() if before.get(name) != after.get(name)], end="")
"""
ENTRANCES = {
    "engine": (
        "polars",  # it has a native handler for Ctrl-C
        """
engine = ps.Engine()
engine.subscribe_many([RULE])
engine.rebuild()
assert engine.match(EVENT) == engine.publish(polars.DataFrame([EVENT]), ids=True).ids == ["r"]
engine.save(folder / "saved")
ps.Engine.load(folder / "saved").unsubscribe("r")
""",
    ),
    "cluster": (
        "",
        """
async def publish():
    async with ps.AsyncClient(cluster.data_dir) as client:
        await client.publish(EVENT)
with ps.Cluster(pin=False) as cluster, cluster.client() as client:
    client.apply("s", [RULE], queues={"q": {}})
    asyncio.run(publish())
    assert client.queue_receive("q", wait_s=30)
    assert ps.SharedIndex(cluster.data_dir).match(EVENT) == ["r"]
""",
    ),
    "files": (
        "yaml openpyxl",
        """
(book := openpyxl.Workbook()).active.append(["a", "b"])
book.active.append([2, "x"])
book.save(folder / "events.xlsx")
assert list(ps.read_events(folder / "events.xlsx"))
(folder / "rules.yaml").write_text("- expr: a > 1")
(folder / "events.csv").write_text("a,b\\n2,x\\n")
assert list(ps.read_subscriptions(folder / "rules.yaml")) and list(ps.read_events(folder / "events.csv"))
""",
    ),
    "sigma": (
        "sigma.rule",
        """
from pubsub_cluster.sigma_rules.rules import load_rules
detection = "{s: {a|re: '[[x]'}, condition: s}"
(folder / "rule.yml").write_text(f"title: t\\nlogsource: {{product: windows}}\\ndetection: {detection}")
assert load_rules([folder / "rule.yml"]).rules
""",
    ),
    "spark without a JVM": (
        "pyspark.sql pyarrow pandas",
        """
from pubsub_cluster.pipeline.spark import session
from pubsub_cluster.pipeline.timing import Timing
with (
    mock.patch.object(session, "find_java_home", lambda _: "java"),
    mock.patch.object(session.SparkSession.Builder, "getOrCreate", lambda _: dict(os.environ)),
):
    assert {"JAVA_HOME": "java", "PYSPARK_PYTHON": sys.executable}.items() <= session.get_session().items()
Timing.of(0).open_rules([RULE | {"valid_until": "2001-01-01T00:00:00Z"}], None, True, False, True)
""",
    ),
}

# The temporary changes that the guide to embedding names.
HANDLER, VARIABLES = (
    "pubsub_cluster.system.process calls signal",
    "pubsub_cluster.system.log_setup calls putenv",
)
DOCUMENTED = {"engine": {HANDLER}, "spark without a JVM": {HANDLER, VARIABLES}}  # Spark's rules use an engine


@pytest.mark.cluster
@pytest.mark.parametrize("entrance", ENTRANCES)
def test_an_entrance_leaves_the_process_as_it_was(tmp_path, entrance):
    modules, use = ENTRANCES[entrance]
    imports = "\n".join(f"import {pytest.importorskip(name).__name__}" for name in modules.split())
    env = {name: value for name, value in os.environ.items() if not name.startswith(("NUMBA_NUM", "PYSPARK"))}
    command = [
        sys.executable,
        "-W",
        "error:Possible",
        "-c",
        PROGRAM.format(imports=imports, use=use),
        tmp_path,
    ]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=300, check=False)
    changes = set(done.stdout.splitlines())
    assert (done.returncode, changes) == (0, DOCUMENTED.get(entrance, set())), done.stderr
    assert "SubscriptionWarning" not in done.stderr
