"""Recorded figures come from clean commits in the repository's history."""

import re
import shutil
import subprocess

import pytest

from benchmarks.reports import releases
from benchmarks.reports.figures import PAGES
from pubsub_cluster.papers.common.measuring.record import RESULTS, ROOT, read

NAMES = sorted(path.stem for path in RESULTS.glob("*.csv"))


def commits(name: str) -> set[str]:
    return {line["commit"] for line in read(name)}


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", "-C", str(ROOT), *arguments], text=True, timeout=60).strip()


@pytest.fixture(scope="module")
def history() -> list[str]:
    if not shutil.which("git") or not (ROOT / ".git").exists():
        pytest.skip("not a git checkout")
    if git("rev-parse", "--is-shallow-repository") == "true":
        pytest.skip("a shallow clone lacks the history")
    return git("rev-list", "HEAD").split()


@pytest.mark.parametrize("name", NAMES)
def test_figures_name_a_clean_commit(name: str) -> None:
    assert [commit for commit in commits(name) if not re.fullmatch("[0-9a-f]{10,40}", commit)] == []


@pytest.mark.parametrize("name", NAMES)
def test_the_commits_are_in_the_history(name: str, history: list[str]) -> None:
    missing = {commit for commit in commits(name) if not any(one.startswith(commit) for one in history)}
    assert not missing


@pytest.mark.usefixtures("history")
def test_the_stored_releases_are_those_of_the_recorded_commits() -> None:
    recorded = {commit for name in NAMES for commit in commits(name)}
    assert releases.known() == {commit: releases.version_at(commit) for commit in recorded}


@pytest.mark.parametrize("name", NAMES)
def test_no_results_file_mixes_processors(name):
    assert len({(line["cpu"], line["cores"]) for line in read(name)}) == 1


def test_no_table_of_the_product_mixes_releases():
    """The caption of a table names the releases of its rows."""
    pages = [page for page in PAGES if page.stem != "papers"]
    text = " ".join(" ".join(page.read_text() for page in pages).split())
    named = re.findall(r"(?:Measured|ratios,) with (\d.*?)(?:, \d{4}-| on \d)", text)
    assert len(named) > 10
    assert [one for one in named if not re.fullmatch(r"[\d.]+", one)] == []


def test_every_results_file_and_image_is_used_by_a_page() -> None:
    text = "".join(page.read_text() for page in PAGES)
    files = [*RESULTS.glob("*.csv"), *(ROOT / "docs" / "images").iterdir()]
    assert [file.name for file in files if f"/{file.name})" not in text] == []
