"""`.ci/run`, the Makefile and the GitHub workflow agree on the steps."""

import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
MATRIX = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]["check"]["strategy"][
    "matrix"
]


@pytest.fixture
def run(tmp_path):
    """Run a copy of the script, with a `make` that prints its arguments and fails for `$FAILING`."""
    folder = tmp_path / "checkout" / ".ci"
    folder.mkdir(parents=True)
    make = '#!/bin/sh\necho "made $*"; test "$1" != "$FAILING"'
    for name, text in {"run": (ROOT / ".ci/run").read_text(), "make": make, "git": "#!/bin/sh"}.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o700)

    def run(*steps, failing=""):
        env = {"PATH": f"{folder}:{os.environ['PATH']}", "PYTHON": "python3", "FAILING": failing}
        return subprocess.run([folder / "run", *steps], env=env, capture_output=True, text=True, timeout=60)

    return run


def listed(text):
    return dict(re.findall(r"(?m)^(\S+) +make (.*)", text))


def made(done):
    return re.findall(r"(?m)^made (.*)", done.stdout)


def test_the_workflow_runs_every_step(run):
    jobs = {*MATRIX["step"], *(job["step"] for job in MATRIX["include"])}
    assert jobs == listed(run("--help").stdout).keys() - {"long-tests"}  # it has them in parts


def test_the_workflow_has_the_oldest_and_newest_python():
    oldest, *_, newest = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())
    assert {*MATRIX["python"], *(job["python"] for job in MATRIX["include"])} == {oldest, newest}


def test_each_step_has_its_targets(run):
    targets = " ".join(re.findall(r"(?m)^([a-z][a-z -]*):", (ROOT / "Makefile").read_text()))
    assert set(" ".join(listed(run("--help").stdout).values()).split()) <= set(targets.split())


def test_without_a_name_each_local_step_runs_once(run):
    steps = listed(run("--help").stdout)
    local = [steps[name] for name in steps if not name.startswith(("tests-", "released", "macos"))]
    done = run()
    assert (done.returncode, sorted(made(done))) == (0, sorted(local))


def test_named_steps_run_until_one_fails(run):
    done = run("site", "types", "demo", failing="types")
    assert (done.returncode, made(done)) == (1, ["site", "types"])


def test_an_unknown_name_lists_the_steps_and_runs_none(run):
    done = run("site", "sight")
    assert (done.returncode, made(done)) == (2, [])
    assert "sight" in done.stderr and "site" in listed(done.stderr)
