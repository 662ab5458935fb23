"""Every test and script belongs to one of three tiers, and the runner of the checks works."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections import defaultdict
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
JOBS = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]
MATRIX = JOBS["other-systems"]["strategy"]["matrix"]["include"]
CHECKS = tomllib.loads((ROOT / ".ci/checks.toml").read_text())
TABLE = """
[first]
about = "fails while there is a file `broken`"
run = 'echo "first $SIZE" >>ran; test ! -e broken'
install = ""
alone = true
merge.SIZE = "small"
release.SIZE = "large"

[second]
about = "lacks its tools while there is a file `bare`"
tools = 'test ! -e bare || { echo "This needs Java."; echo "make: *** Error 1"; false; }'
run = 'echo second >>ran; if test -e data; then cat data; fi'
install = ""
merge = {}
release = {}

[third]
about = "is in no tier"
run = 'echo third >>ran'
install = ""
"""
COLLECT = """
import json, sys, pytest
class Plugin:
    def pytest_collection_finish(self, session):
        marks = {one.nodeid: [mark.name for mark in one.iter_markers()] for one in session.items}
        open(sys.argv[1], "w").write(json.dumps(marks))
sys.exit(pytest.main(["--collect-only", "-qq"], [Plugin()]))
"""
# Scripts that no check names, with the test or script that starts each.
STARTED_BY = {
    "compatibility/answer.py": "compatibility/compare_answers.py",
    "compatibility/record_release.py": "compatibility/test_releases.py",
    "external/browser.py": "../Makefile",
    "external/macos/absent_names.py": "external/macos/run",
    "external/network/name_server.py": "external/network/test_connecting.py",
    "external/network/programs.py": "external/network/sites.py",
    "external/spark_driver.py": "external/test_spark_storage.py",
    "faults/small_shm.py": "faults/test_environment.py",
    "pipeline/connect_session.py": "pipeline/test_connect.py",
    "support/forking.py": "conftest.py",
}


@pytest.fixture
def checkout(tmp_path):
    """A repository with the runner, a package of one file, and checks that note when they run."""
    for folder in ".ci", "cli":
        (tmp_path / folder).mkdir()
    shutil.copy(ROOT / ".ci/checks.py", tmp_path / ".ci")
    files = {".ci/checks.toml": TABLE, "cli/main.py": "", ".gitignore": "/ran\n/build\n"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    return tmp_path


def run(checkout, *arguments):
    """Return the runner's exit status, its output, and the checks that ran."""
    (checkout / "ran").write_text("")
    command, env = [sys.executable, checkout / ".ci/checks.py", *arguments], {"PATH": os.environ["PATH"]}
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=60)
    return done.returncode, done.stdout + done.stderr, (checkout / "ran").read_text().splitlines()


def commands():
    """Yield the words of each call of pytest in the three tiers."""
    scripts = [
        (one["run"], one[tier]) for one in CHECKS.values() for tier in ("merge", "release") if tier in one
    ]
    scripts.append(((ROOT / "Makefile").read_text().replace("$(PYTEST_FLAGS)", ""), {}))
    for script, variables in scripts:
        for arguments in re.findall(r"(?:\$PYTEST|-m pytest) (.*)", script.replace("\\\n", "")):
            command = ["bash", "-c", f"printf '%s\\n' {arguments}"]
            env = {"PATH": os.environ["PATH"], **variables}
            yield subprocess.check_output(command, cwd=ROOT, env=env, text=True).splitlines()


def selected(words, marks):
    """Return the tests that a command runs."""
    parser = argparse.ArgumentParser()
    parser.add_argument("-m", default="True")
    parser.add_argument("--deselect", action="append", default=[])
    options, others = parser.parse_known_args(words)
    paths = [one for one in others if one.startswith(("tests", "@"))] or ["tests"]
    taken, ignored = tuple(one + end for one in paths for end in "/:"), tuple(options.deselect)
    expression = compile(options.m, "-m", "eval")
    return {
        test
        for test, names in marks.items()
        if test.startswith(taken)
        and not test.startswith(ignored)
        and eval(expression, {}, defaultdict(bool, dict.fromkeys(names, True)))
    }


@pytest.mark.long
def test_every_test_belongs_to_a_tier(tmp_path):
    subprocess.run([sys.executable, "-c", COLLECT, tmp_path / "marks"], cwd=ROOT, check=True)
    marks = json.loads((tmp_path / "marks").read_text())
    others = marks.keys() - set().union(*(selected(words, marks) for words in commands()))
    assert [one for one in others if not one.startswith("tests/external/windows/")] == []  # run under Wine
    assert [one for one in marks if one.startswith("tests/external/") != ("external" in marks[one])] == []


@pytest.mark.long
def test_every_script_belongs_to_a_tier():
    tests = ROOT / "tests"
    words = {word for one in CHECKS.values() for word in f"{one.get('tools')} {one['run']}".split()}
    scripts = {
        path.relative_to(tests).as_posix()
        for path in tests.rglob("*")
        if path.is_file() and re.search(rb"(?m)\A#!|^if __name__ == .__main__", path.read_bytes())
        if path.suffix in ("", ".py")
    }
    named = {one for one in scripts if {f"tests/{one}", f"tests.{one[:-3].replace('/', '.')}"} & words}
    assert scripts - named == STARTED_BY.keys()
    assert [one for one, by in STARTED_BY.items() if Path(one).stem not in (tests / by).read_text()] == []


def test_the_workflow_runs_both_tiers_and_names_only_checks():
    assert {".ci/run", "make test-release"} <= {step.get("run") for step in JOBS["main"]["steps"]}
    assert {name for job in MATRIX for name in job["checks"].split()} <= CHECKS.keys()


def test_the_workflow_has_the_oldest_and_newest_python():
    oldest, *_, newest = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())
    assert {job["python"] for job in MATRIX} == {oldest, newest}


def test_make_reaches_every_check_and_checks_call_only_real_targets():
    targets = set(" ".join(re.findall(r"(?m)^\.PHONY: (.*)", (ROOT / "Makefile").read_text())).split())
    assert CHECKS.keys().isdisjoint({*targets, *os.listdir(ROOT)})
    scripts = " ".join(f"{one.get('tools')} {one['run']}" for one in CHECKS.values())
    assert set(re.findall(r"\bmake (?:--silent )?([a-z-]+)", scripts)) <= targets


def test_a_merge_runs_its_checks_with_its_variables_until_one_fails(checkout):
    assert run(checkout)[::2] == (0, ["first small", "second"])
    (checkout / "broken").touch()
    status, output, ran = run(checkout)
    assert (status, ran) == (1, ["first small"]) and "first FAILED" in output


def test_named_checks_run_without_the_variables_of_a_tier(checkout):
    assert run(checkout, "third", "first")[::2] == (0, ["third", "first "])
    (checkout / "broken").touch()
    assert run(checkout, "first", "third")[::2] == (1, ["first "])


def test_an_unknown_name_lists_the_checks_and_runs_none(checkout):
    status, output, ran = run(checkout, "first", "thirst")
    assert (status, ran) == (2, []) and "thirst" in output and "second" in output


def test_only_a_whole_merge_passes_without_the_tools_of_a_check(checkout):
    (checkout / "bare").touch()
    status, output, ran = run(checkout)
    assert (status, ran) == (0, ["first small"])
    assert output.splitlines()[-2] == "NOT RUN on this host: second: This needs Java."
    assert run(checkout, "second")[0] and run(checkout, "--tier=release")[0]


def test_a_check_that_changes_the_tree_fails(checkout):
    (checkout / ".gitignore").write_text("/build\n")
    (checkout / ".ci/checks.toml").write_text(TABLE.replace(">>ran;", ">>stray;"))
    status, output, _ = run(checkout)
    assert status == 1 and "?? stray" in output


def test_a_release_repeats_only_what_has_not_passed_for_this_package(checkout):
    (checkout / "broken").touch()
    status, output, ran = run(checkout, "--tier=release")
    assert (status, ran) == (1, ["first large", "second"]) and "only these: first" in output
    (checkout / "broken").unlink()
    assert run(checkout, "--tier=release")[::2] == (0, ["first large"])
    assert run(checkout, "--tier=release")[::2] == (0, [])
    (checkout / "cli/main.py").write_text("changed = True")
    assert run(checkout, "--tier=release", "second")[::2] == (0, ["second"])
    assert run(checkout, "--tier=release")[::2] == (0, ["first large"])


def test_a_check_that_lacks_external_data_has_not_passed_for_a_release(checkout):
    (checkout / "data").write_text("SKIPPED: needs the external test data")
    assert run(checkout, "--tier=release")[0] == 1
    assert run(checkout, "--tier=release")[::2] == (1, ["second"])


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
