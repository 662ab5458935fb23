"""Fetch and build the peers and the webhook examples with Maven, Go and npm, into ``build/peers``.

The user-agent patterns and the news are read in place from the folder of external data.
"""

import functools
import os
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path
from typing import Any

import orjson

from benchmarks.peers.process import DriverError
from pubsub_cluster.papers.common.measuring.record import ROOT

SOURCES = Path(__file__).resolve().parent
BUILD = ROOT / "build" / "peers"
WEBHOOKS_VERSION = "7.6.1"
SHARED = Path(os.environ.get("PUBSUB_CLUSTER_SHARED") or ROOT.parent / "shared")
USER_AGENTS = SHARED / "data" / "patterns" / "user-agents.zip"
NEWS = SHARED / "data" / "prose" / "news.zip"
COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"
JVM_FLAGS = ("-XX:+UseSerialGC", "-Xmn128m")  # concurrent collector threads would cost CPU time
HEAP_FLAGS = {
    "ruler": "-Xms4g",  # no full collections just to grow the heap
    "lucene": "-XX:-ShrinkHeapInSteps",  # loading leaves gigabytes of garbage, which would count as memory
    "opensearch": "-Xmx1g",  # as in its distribution
}


class MissingData(Exception):
    """A workload needs a file that is not part of the repository, and is skipped."""


def _run(tool: str, *arguments: str | Path) -> None:
    if shutil.which(tool) is None:
        raise DriverError(f"{tool} is not on the PATH: install it, or select other workloads or systems")
    BUILD.mkdir(parents=True, exist_ok=True)
    done = subprocess.run([tool, *arguments], cwd=BUILD, capture_output=True, text=True, check=False)
    if done.returncode:
        raise DriverError(f"{tool} failed with status {done.returncode}:\n{done.stdout}{done.stderr}")


@functools.cache
def java_command(name: str) -> tuple[str, ...]:
    """Build the Java driver in the folder `name` if it changed; return the command that starts it."""
    source, target = SOURCES / name, BUILD / name
    built = target / "Driver.class"
    if not built.exists() or any(path.stat().st_mtime > built.stat().st_mtime for path in source.iterdir()):
        shutil.rmtree(target, ignore_errors=True)
        _run("mvn", "-q", "-B", "-f", source / "pom.xml", COPY_JARS, f"-DoutputDirectory={target}")
        _run("javac", "-proc:none", "-cp", f"{target}/*", "-d", target, *source.glob("*.java"))
    return ("java", *JVM_FLAGS, HEAP_FLAGS[name], "-cp", f"{target}:{target}/*", "Driver")


@functools.cache
def quamina_command() -> tuple[str, ...]:
    """Build the quamina driver; return the command that starts it."""
    _run("go", "build", "-C", SOURCES / "quamina", "-buildvcs=false", "-o", BUILD / "quamina")
    return (str(BUILD / "quamina"),)


@functools.cache
def webhook_payloads() -> list[dict[str, Any]]:
    """Return the api.github.com examples of the npm package ``@octokit/webhooks-examples``."""
    path = BUILD / f"octokit-webhooks-examples-{WEBHOOKS_VERSION}.tgz"
    if not path.exists():
        _run("npm", "pack", f"@octokit/webhooks-examples@{WEBHOOKS_VERSION}")
    with tarfile.open(path) as archive:
        index = archive.extractfile("package/api.github.com/index.json")
        assert index is not None
        return [payload for kind in orjson.loads(index.read()) for payload in kind["examples"]]


def user_agents() -> tuple[list[str], list[str]]:
    """Return the regular expressions of uap-core, and the user agents of its tests."""
    data = _external(USER_AGENTS, "patterns.json")
    return data["patterns"], data["texts"]


def news() -> dict[str, list[Any]]:
    """Return the ``documents`` of Wikinews, with ``queries`` and ``boolean_queries``."""
    return _external(NEWS, "prose.json")


def _external(path: Path, member: str) -> dict[str, list[Any]]:
    if not path.exists():
        raise MissingData(f"{path} is not there; see 'External test data' in CONTRIBUTING.md")
    with zipfile.ZipFile(path) as archive:
        return dict(orjson.loads(archive.read(member)))
