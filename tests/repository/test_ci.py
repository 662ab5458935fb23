"""Every test and script belongs to one of three tiers, and the Makefile and the GitHub workflow agree."""

import argparse
import json
import os
import re
import shlex
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
JOBS = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]
MATRIX = JOBS["check"]["strategy"]["matrix"]
MAKE = """#!/bin/sh
echo "made $*"; echo "$(printf "'%s' " "$@")" >>"$0.calls"
case " $FAILING " in *" $1 "*) echo "$1 lacks something"; echo "make: *** Error 1"; exit 2; esac
"""
COLLECT = """
import json, sys, pytest
class Plugin:
    def pytest_collection_finish(self, session):
        marks = {one.nodeid: [mark.name for mark in one.iter_markers()] for one in session.items}
        open(sys.argv[1], "w").write(json.dumps(marks))
sys.exit(pytest.main(["--collect-only", "-qq"], [Plugin()]))
"""
# Scripts that no make target names, with the test or script that starts each.
STARTED_BY = {
    "compatibility/answer.py": "compatibility/compare_answers.py",
    "compatibility/record_release.py": "compatibility/test_releases.py",
    "external/macos/absent_names.py": "external/macos/run",
    "external/network/name_server.py": "external/network/test_connecting.py",
    "external/network/programs.py": "external/network/sites.py",
    "external/spark_driver.py": "external/test_spark_storage.py",
    "faults/small_shm.py": "faults/test_environment.py",
    "pipeline/connect_session.py": "pipeline/test_connect.py",
    "support/forking.py": "conftest.py",
}


@pytest.fixture
def folder(tmp_path):
    """A copy of the scripts, beside a `make` that notes its arguments and fails for those in `$FAILING`."""
    folder = tmp_path / "checkout" / ".ci"
    folder.mkdir(parents=True)
    scripts = {name: (ROOT / ".ci" / name).read_text() for name in ("run", "release.py")}
    for name, text in (scripts | {"make": MAKE, "git": "#!/bin/sh"}).items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o700)
    return folder


@pytest.fixture
def run(folder):
    def run(*steps, failing="", release=False):
        command = [sys.executable, folder / "release.py"] if release else [folder / "run"]
        env = {"PATH": f"{folder}:{os.environ['PATH']}", "PYTHON": "python3", "FAILING": failing}
        return subprocess.run([*command, *steps], env=env, capture_output=True, text=True, timeout=60)

    return run


@pytest.fixture
def commands(run, folder):
    """The words of each command that the three tiers run."""
    assert run().returncode == run(release=True).returncode == 0
    text, env = "", {"PATH": os.environ["PATH"]}  # without the variables of a make that runs this test
    for call in ["test", *(folder / "make.calls").read_text().splitlines()]:
        text += subprocess.check_output(
            ["make", "--dry-run", *shlex.split(call)], cwd=ROOT, env=env, text=True
        )
    return [shlex.split(line) for line in text.replace("\\\n", "").splitlines()]


def listed(text):
    return dict(re.findall(r"(?m)^(\S+) +make (.*)", text))


def made(done):
    return re.findall(r"(?m)^made (.*?)(?: --assume-old.*)?$", done.stdout)


def selected(words, marks):
    """Return the tests that a command runs."""
    if "tests.external.windows.run" in words:
        return {test for test in marks if test.startswith("tests/external/windows/")}
    if "pytest" not in words or "-k" in words:
        return set()
    parser = argparse.ArgumentParser()
    parser.add_argument("-m", default="True")
    parser.add_argument("--ignore", action="append", default=[])
    options, others = parser.parse_known_args(words[words.index("pytest") + 1 :])
    paths = [one for one in others if one.startswith("tests")] or ["tests"]
    taken, ignored = (tuple(one + end for one in some for end in "/:") for some in (paths, options.ignore))
    expression = compile(options.m, "-m", "eval")
    return {
        test
        for test, names in marks.items()
        if test.startswith(taken)
        and not test.startswith(ignored)
        and eval(expression, {}, defaultdict(bool, dict.fromkeys(names, True)))
    }


@pytest.mark.long
def test_every_test_belongs_to_a_tier(commands, tmp_path):
    subprocess.run([sys.executable, "-c", COLLECT, tmp_path / "marks"], cwd=ROOT, check=True)
    marks = json.loads((tmp_path / "marks").read_text())
    assert marks.keys() - set().union(*(selected(words, marks) for words in commands)) == set()
    assert [one for one in marks if one.startswith("tests/external/") != ("external" in marks[one])] == []


@pytest.mark.long
def test_every_script_belongs_to_a_tier(commands):
    words, tests = {word for command in commands for word in command}, ROOT / "tests"
    scripts = {
        path.relative_to(tests).as_posix()
        for path in tests.rglob("*")
        if path.is_file() and re.search(rb"(?m)\A#!|^if __name__ == .__main__", path.read_bytes())
        if path.suffix in ("", ".py")
    }
    named = {one for one in scripts if {f"tests/{one}", f"tests.{one[:-3].replace('/', '.')}"} & words}
    assert scripts - named == STARTED_BY.keys()
    assert [one for one, by in STARTED_BY.items() if Path(one).stem not in (tests / by).read_text()] == []


def test_the_workflow_runs_every_step_and_the_release_tier(run):
    *_, merge, night, _ = JOBS["external"]["steps"]
    steps = {*MATRIX["step"], *(job["step"] for job in MATRIX["include"]), *merge["run"].split()[1:]}
    assert steps == listed(run("--help").stdout).keys() - {"long-tests"}  # it has them in parts
    assert (night["run"], night["if"]) == ("make test-release", "github.event_name == 'schedule'")


def test_the_workflow_has_the_oldest_and_newest_python():
    oldest, *_, newest = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())
    assert {*MATRIX["python"], *(job["python"] for job in MATRIX["include"])} == {oldest, newest}


def test_each_step_has_its_targets(run):
    targets = " ".join(re.findall(r"(?m)^\.PHONY: (.*)", (ROOT / "Makefile").read_text()))
    assert set(" ".join(listed(run("--help").stdout).values()).split()) <= {*targets.split(), "QUICK=1"}


def test_without_a_name_each_local_step_runs_once(run):
    steps = listed(run("--help").stdout)
    only_by_name = "tests-", "released", "all-macos", "kernels-interpreted"
    local = [steps[name] for name in steps if not name.startswith(only_by_name)]
    done = run()
    assert (done.returncode, sorted(made(done))) == (0, sorted(local))


def test_named_steps_run_until_one_fails(run):
    done = run("site", "types", "demo", failing="types")
    assert (done.returncode, made(done)) == (1, ["site", "types"])


def test_an_unknown_name_lists_the_steps_and_runs_none(run):
    done = run("site", "sight")
    assert (done.returncode, made(done)) == (2, [])
    assert "sight" in done.stderr and "site" in listed(done.stderr)


def test_a_family_without_its_tools_is_named_in_the_last_lines(run):
    done = run(failing="tools-kafka")
    assert done.returncode == 0 and "made test-kafka" not in done.stdout
    assert "NOT RUN on this host: kafka: tools-kafka lacks something" in done.stdout.splitlines()[-3:]


def test_a_family_that_has_its_tools_can_fail(run):
    assert run(failing="test-kafka").returncode == 1


def test_the_release_tier_goes_on_after_a_failure(run, folder):
    done = run("network", "power", failing="test-network", release=True)
    assert [line.split()[:2] for line in done.stdout.splitlines()] == [
        ["network", "FAILED"],
        ["power", "passed"],
    ]
    assert done.returncode == 1 and "ONLY='network'" in done.stderr
    assert "lacks something" in (folder.parent / "build/release/network.log").read_text()


def test_an_unknown_part_lists_the_parts_and_runs_none(run):
    done = run("power", "flower", release=True)
    assert (done.returncode, done.stdout) == (1, "") and "power" in listed(done.stderr)


@pytest.mark.long
@pytest.mark.parametrize(("strict", "summary"), [("1", "1 failed, 2 skipped"), ("0", "3 skipped")])
def test_in_the_release_tier_only_missing_data_excuses_a_skip(tmp_path, strict, summary):
    (tmp_path / "test_skips.py").write_text(
        "import pathlib, pytest\n"
        "from tests.support.shared_data import needs_data\n"
        "@pytest.mark.external\ndef test_tool(): pytest.skip('no tool')\n"
        "@pytest.mark.slow\n@needs_data(pathlib.Path('absent'))\ndef test_data(): pass\n"
        "def test_of_another_tier(): pytest.skip('no large pages')\n"
    )
    command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "tests.conftest", tmp_path]
    env = os.environ | {"PUBSUB_CLUSTER_TESTS_STRICT": strict}
    assert (
        f"= {summary} in" in subprocess.run(command, cwd=ROOT, env=env, capture_output=True, text=True).stdout
    )
