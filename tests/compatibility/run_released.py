"""Run a release's public tests against today's code: ``run_released.py COMMIT [PYTEST OPTION ...]``.

The tests come from git history, with the manual and the examples that they run. This module is also the
pytest plugin that marks the entries of `expected_failures.toml`.
"""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path

import pytest
from public_tests import OF_TODAY, Pruner, public_names

HERE = Path(__file__).absolute().parent
ROOT = HERE.parents[1]
COMMIT_VARIABLE = "PUBSUB_CLUSTER_TESTED_RELEASE"
REASONS = ("corrected result", "wording", "internals")
TAKEN = ("tests", "docs", "examples", "deploy", "README.md", "pyproject.toml")
LEFT_OUT = (
    "algorithms",
    "benchmarks",
    "cli/test_manual.py",  # it compares today's pages with the release's
    "docs/test_files.py",
    "external",
    "faults",
    "repository",
    "simulation",
    "system/test_macos.py",  # the mark that skips it elsewhere uses an internal name
)
LEFT_OUT += ("compatibility/test_releases.py",)  # today's version has the same records
"""They test the checkout or the research code, or need other programs."""


def release(commit: str) -> dict:
    """Return the table of a release in `expected_failures.toml`."""
    releases = tomllib.loads((HERE / "expected_failures.toml").read_text())
    if commit not in releases:
        raise SystemExit(f"expected_failures.toml has no table for {commit}; it has {', '.join(releases)}")
    return releases[commit]


def expected_failures(commit: str) -> dict[str, str]:
    """Return the reason of each expected failure, by the id of a test function or of one of its cases."""
    reasons = release(commit)["failures"]
    for test, reason in reasons.items():
        kind, _, explanation = reason.partition(": ")
        if kind not in REASONS or not explanation:
            raise SystemExit(f"{test}: write one of {REASONS}, a colon and an explanation, not {reason!r}")
    return reasons


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark the expected failures. One that passes fails the run, so that the list stays true."""
    reasons = expected_failures(os.environ[COMMIT_VARIABLE])
    for item in items:
        if reason := reasons.get(item.nodeid) or reasons.get(item.nodeid.partition("[")[0]):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


def check_out(commit: str, paths: tuple[str, ...], folder: Path) -> None:
    """Write some paths of a commit into `folder`."""
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, stdout=subprocess.PIPE)
    if archive.returncode:
        raise SystemExit(f"git cannot read commit {commit}. In a shallow clone, run `git fetch --unshallow`.")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
        files.extractall(folder)


def extract(commit: str, folder: Path) -> None:
    """Write the public tests of a commit into `folder`."""
    check_out(commit, TAKEN, folder)
    for name in OF_TODAY:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)
    api = HERE / "releases" / f"{release(commit)['record']}.api.txt"
    pruner = Pruner(folder, public_names(api.read_text().splitlines()))
    for path in sorted(folder.glob("tests/**/test_*.py")):
        pruner.prune(path)
    for test in expected_failures(commit):
        path, _, name = test.partition("[")[0].partition("::")
        if not (folder / path).exists() or f"def {name}(" not in (folder / path).read_text():
            raise SystemExit(f"{test} is not among the public tests of {commit}; remove it from the list")


def main(commit: str, *options: str) -> int:
    """Return pytest's exit code."""
    with tempfile.TemporaryDirectory(prefix="psc-released-") as folder:
        extract(commit, Path(folder))
        paths = [str(HERE), *filter(None, [os.environ.get("PYTHONPATH")])]
        environment = {
            "PUBSUB_CLUSTER_SHARED": str(ROOT.parent / "shared"),
            "PUBSUB_CLUSTER_TESTS_SCALE": "1",
            **os.environ,
            "PYTHONPATH": os.pathsep.join(paths),
            COMMIT_VARIABLE: commit,
        }
        command = [sys.executable, "-m", "pytest", "-p", "run_released", "-m", "not slow"]
        command += [f"--ignore=tests/{name}" for name in LEFT_OUT]
        return subprocess.run([*command, *options], cwd=folder, env=environment).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
