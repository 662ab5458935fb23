"""Run the checks of checks.toml: those named, or without a name all that a merge needs.

In a tier, checks get the variables that the table gives them, and run two at a time. A merge stops at the
first failure. A release goes on, and records what has passed for today's package, so that it can be resumed.
"""

import argparse
import hashlib
import json
import os
import signal
import subprocess
import sys
import time
import tomllib
from collections.abc import Generator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).absolute().parents[1]
LOGS, PASSED = ROOT / "build" / "checks", ROOT / ".ci" / "passed.json"
VENV = ROOT / ".venv"
PACKAGE = "pubsub_cluster cli coordinator shm tuner workers clients deploy pyproject.toml constraints.txt"
TIERS = "merge", "release"
CHECKS_AT_ONCE = 2
LACKS_TOOLS = 77
LACKS_DATA = "needs the external test data"
type Variables = dict[str, str]


@dataclass
class Check:
    """An entry of checks.toml, which explains the fields."""

    name: str
    about: str
    run: str
    install: str = "dev"
    tools: str = "true"
    alone: bool = False
    merge: Variables | None = None
    release: Variables | None = None

    def start(self, variables: Variables, log: Path | None) -> subprocess.Popen[bytes]:
        """Install its packages, and start it. With a log it has its own process group."""
        if self.install:
            stamp = f".venv/.installed-{self.install}"
            subprocess.run(["make", "--silent", "VENV=.venv", stamp], cwd=ROOT, check=True)
        script = f"{{ {self.tools}\n}} || exit {LACKS_TOOLS}\n{self.run}"
        command, env = ["bash", "-eo", "pipefail", "-c", script], environment(self.name) | variables
        if log is None:
            return subprocess.Popen(command, cwd=ROOT, env=env)
        with log.open("w") as out:
            return subprocess.Popen(
                command, cwd=ROOT, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out, process_group=0
            )


class Result(NamedTuple):
    """How a check has ended. `output` is empty unless it was logged."""

    check: Check
    status: int
    seconds: float
    output: str


TABLE = tomllib.loads((ROOT / ".ci" / "checks.toml").read_text())
CHECKS = {name: Check(name, **fields) for name, fields in TABLE.items()}


def environment(name: str) -> Variables:
    """Return what the commands of the table can rely on."""
    env = os.environ | {
        "BIN": f"{VENV}/bin",
        "PYTEST": f"{VENV}/bin/python -m pytest --costs=build/{name}-costs.csv",
        "PATH": f"{VENV}/node/bin:{os.environ['PATH']}",  # where .ci/find-node installs Node.js
    }
    if env.pop("PYTHONDONTWRITEBYTECODE", None):  # or each process of each cluster compiles all its modules
        env.setdefault("PYTHONPYCACHEPREFIX", f"{VENV}/bytecode")
    if scale := env.get("SCALE"):
        env["PUBSUB_CLUSTER_TESTS_SCALE"] = scale
    return env


def results(checks: list[Check], is_release: bool) -> Generator[Result]:
    """Run checks of a tier, and yield each as it ends. Closing ends those that still run."""
    LOGS.mkdir(parents=True, exist_ok=True)
    waiting = checks[::-1]
    running: dict[subprocess.Popen[bytes], tuple[Check, float, Path | None]] = {}
    try:
        while waiting or running:
            together = [*waiting[-1:], *(check for check, _, _ in running.values())]
            has_room = len(running) < CHECKS_AT_ONCE and not any(check.alone for check in together)
            if waiting and (has_room or not running):
                check = waiting.pop()
                is_shown = check.alone and not is_release
                log = None if is_shown else LOGS / f"{check.name}.log"
                variables = (check.release if is_release else check.merge) or {}
                # Only a check that runs alone may take the segments of dead processes for its own.
                variables = variables | {"PUBSUB_CLUSTER_TESTS_ALONE": str(int(is_shown))}
                variables["PUBSUB_CLUSTER_TESTS_STRICT"] = str(int(is_release))
                print(f"-- started: {check.name}", flush=True)
                running[check.start(variables, log)] = check, time.monotonic(), log
                continue
            time.sleep(0.1)
            for process in [one for one in running if one.poll() is not None]:
                check, start_s, log = running.pop(process)
                output = log.read_text(errors="replace") if log else ""
                yield Result(check, process.returncode, time.monotonic() - start_s, output)
    finally:
        for process, (_, _, log) in running.items():
            with suppress(ProcessLookupError):
                (os.killpg if log else os.kill)(process.pid, signal.SIGTERM)


def merge(checks: list[Check], needs_tools: bool) -> str | None:
    """Run checks until one fails, and return which. One whose tools this host cannot get is only named."""
    start_s, not_run = time.monotonic(), []
    with closing(results(checks, is_release=False)) as ended:
        for check, status, seconds, output in ended:
            print(output, end="")
            if status == LACKS_TOOLS and not needs_tools:
                *_, reason = "", *(line for line in output.splitlines() if not line.startswith("make"))
                not_run.append(f"NOT RUN on this host: {check.name}: {reason}\n")
            elif status:
                return f"== {check.name} FAILED after {seconds:.0f} s"
            else:
                print(f"== {check.name}: {seconds:.0f} s", flush=True)
    print(
        f"{''.join(not_run)}{len(checks) - len(not_run)} checks passed in {time.monotonic() - start_s:.0f} s"
    )
    return None


def release(checks: list[Check]) -> str | None:
    """Run the checks that have not yet passed for this package, and return which have failed."""
    passed: dict[str, str] = json.loads(PASSED.read_text()) if PASSED.exists() else {}
    package, failed = package_digest(), []
    digests = {one.name: digest(f"{package}{one.run}{one.release}".encode()) for one in checks}
    missing = [check for check in checks if passed.get(check.name) != digests[check.name]]
    print(f"{len(checks) - len(missing)} of {len(checks)} checks have already passed for this package.")
    with closing(results(missing, is_release=True)) as ended:
        for check, status, seconds, output in ended:
            line = f"{check.name:20} {'FAILED' if status else 'passed'} {seconds:5.0f} s"
            if status or LACKS_DATA in output:
                failed.append(check.name)
                line += f"  see build/checks/{check.name}.log" if status else f"  but it {LACKS_DATA}"
            elif package_digest() != package:
                return "The package has changed while it was checked."
            else:
                passed[check.name] = digests[check.name]
                PASSED.write_text(json.dumps(passed, indent=2, sort_keys=True) + "\n")
            print(line, flush=True)
    return f"A rerun repeats only these: {' '.join(failed)}" if failed else None


def digest(content: bytes) -> str:
    """Return a short hash."""
    return hashlib.sha256(content).hexdigest()[:16]


def package_digest() -> str:
    """Return a hash of all that users get, with its uncommitted changes."""
    names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard", *PACKAGE.split()).split("\0")
    files = [name for name in sorted(names) if (ROOT / name).is_file()]
    return digest(repr([(name, digest((ROOT / name).read_bytes())) for name in files]).encode())


def git(*arguments: str) -> str:
    """Return the output of a git command."""
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


def listing() -> str:
    """Return a line for each check, with its tiers."""
    lines = []
    for one in CHECKS.values():
        tiers = ", ".join(tier for tier in TIERS if getattr(one, tier) is not None)
        lines.append(f"{one.name:20} {tiers:15} {one.about}")
    return "\n".join(lines)


def main() -> str | int | None:
    """Return what has failed."""
    parser = argparse.ArgumentParser(
        ".ci/run", description=__doc__, epilog=listing(), formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", choices=CHECKS, metavar="CHECK")
    parser.add_argument("--tier", choices=TIERS, help="run the checks as this tier does")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("Stopped."))
    checks = [CHECKS[name] for name in options.names]
    if checks and not options.tier:
        return next(filter(None, (check.start({}, None).wait() for check in checks)), None)
    tier = options.tier or "merge"
    checks = checks or [check for check in CHECKS.values() if getattr(check, tier) is not None]
    status = "status", "--porcelain", "--", ".", ":!.ci/passed.json"
    before = git(*status)
    failure = release(checks) if tier == "release" else merge(checks, needs_tools=bool(options.names))
    return failure or (None if (after := git(*status)) == before else f"The git tree has changed:\n{after}")


if __name__ == "__main__":
    sys.exit(main())
