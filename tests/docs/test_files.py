"""The manual's links, paths, names, commands and quoted messages exist."""

import re
from functools import cache
from pathlib import Path

import pytest

from docgen.commands import walk
from pubsub_cluster.cli.main import cli
from tests.support.manual import section

ROOT = Path(__file__).parents[2]
MANUAL = sorted((ROOT / "docs").rglob("*.md"))
PAGES = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "CHANGELOG.md",
    ROOT / "benchmarks/README.md",
    *MANUAL,
]
PACKAGE = ROOT / "pubsub_cluster"
PACKAGES = [file.parent.name for file in PACKAGE.glob("*/__init__.py")]
FOLDERS = "|".join([*PACKAGES, "pubsub_cluster", "tests", "docs", "examples", r"\.ci"])

each_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))


@cache
def source() -> str:
    nested = [file for name in PACKAGES for file in (PACKAGE / name).rglob("*.py")]
    return "\n".join(file.read_text() for file in (*nested, *PACKAGE.glob("*.py")))


def located(name: str) -> Path:
    """Pages give source paths relative to the package, and others relative to the repository."""
    return PACKAGE / name if (PACKAGE / name).exists() else ROOT / name


@cache
def source_words() -> set[str]:
    return set(re.findall(r"\w+", source()))


def prose(page: Path) -> str:
    return re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)


def links(page: Path) -> list[tuple[Path, str]]:
    found = [link.partition("#") for link in re.findall(r"\]\(([^)\s]+)\)", prose(page)) if "://" not in link]
    return [((page.parent / (path or page.name)).resolve(), anchor) for path, _, anchor in found]


def anchors(page: Path) -> set[str]:
    titles = re.findall(r"^#+ (.*)", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.long
@each_page
def test_paths_and_links_resolve(page: Path) -> None:
    named = re.findall(rf"`((?:{FOLDERS})/[\w./-]*)`", page.read_text())
    assert [name for name in named if not located(name).exists()] == []
    assert [path for path, _ in links(page) if not path.exists()] == []
    assert [anchor for path, anchor in links(page) if anchor and anchor not in anchors(path)] == []


@pytest.mark.long
@each_page
def test_names_are_defined_where_the_page_says(page: Path) -> None:
    for name, path in re.findall(rf"`([\w.]+)`\s+in\s+`((?:{FOLDERS})/[\w/]+\.py)`", prose(page)):
        for part in name.split("."):
            assert re.search(rf"(class |def |\n){part}\b", located(path).read_text()), (name, path)
    if page.parent.name == "internals":
        names = re.findall(r"`([A-Z][\w.]+)`", prose(page))
        assert [name for name in names if not set(name.split(".")) <= source_words()] == []


@each_page
def test_table_rows_have_as_many_cells_as_their_header(page: Path) -> None:
    for table in re.findall(r"(?:^\|.*\n)+", prose(page), re.MULTILINE):
        assert len({len(re.findall(r"(?<!\\)\|", row)) for row in table.splitlines()}) == 1, table


def test_commands_have_the_options_shown() -> None:
    commands = dict(walk(cli))
    text = "\n".join(page.read_text() for page in PAGES)
    # Only code, because a wrapped line of prose may also start with the project's name.
    code = "\n".join(found[0] for found in re.finditer(r"```.*?```|`pubsub-cluster .*?`", text, re.DOTALL))
    for line in re.findall(r"(?:^|`|[$|] )pubsub-cluster ([a-z][^`|#\n]*)", code, re.MULTILINE):
        words = tuple(line.split())
        command = commands.get(words[:3]) or commands.get(words[:2]) or commands[words[:1]]
        known = {name for option in command.params for name in (*option.opts, *option.secondary_opts)}
        assert set(re.findall(r" (--[\w-]+)", line)) <= known | {"--help"}, line


def test_every_page_is_in_the_contents() -> None:
    index = (ROOT / "docs/index.md").resolve()
    linked = {index, *(path for path, _ in links(index))}
    assert [page for page in MANUAL if page.resolve() not in linked] == []


@pytest.mark.parametrize("page", sorted(ROOT.glob("docs/guides/*.md")), ids=lambda page: page.stem)
def test_no_two_headings_of_a_guide_have_one_anchor(page: Path) -> None:
    assert len(anchors(page)) == len(re.findall(r"^#+ ", prose(page), re.MULTILINE))


def test_pages_named_in_the_source_exist() -> None:
    assert {
        name for name in re.findall(r"\bdocs/[\w/-]+\.md", source()) if not (ROOT / name).exists()
    } == set()


def test_troubleshooting_quotes_real_messages() -> None:
    quoted = re.findall(r"^\| `([^`]+)`", section("operations/monitor", "Troubleshooting"), re.MULTILINE)
    assert quoted
    assert [message for message in quoted if message not in source()] == []
