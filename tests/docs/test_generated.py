"""The benchmark tables and the Python reference are current and complete."""

import re

import pytest

import pubsub_cluster
from benchmarks.peers import report
from benchmarks.reports import figures, paper_figures, readme_claims, releases, sizing, tables
from docgen import commands, limits, python_reference
from pubsub_cluster import client
from pubsub_cluster.language.lint import findings


@pytest.mark.long
def test_pages_show_the_recorded_figures() -> None:
    assert [page for page in figures.PAGES if figures.rendered(page) != page.read_text()] == []


def test_each_table_appears_once() -> None:
    shown = [name for page in figures.PAGES for name in figures.BLOCK.findall(page.read_text())]
    assert sorted(shown) == sorted(figures.BLOCKS)


def test_no_two_tables_show_the_same_figure() -> None:
    shown = [
        (table.csv, number)
        for table in figures.BLOCKS.values()
        if isinstance(table, tables.Table)
        for number, line in enumerate(tables.read(table.csv))
        if line["figure"] in table.labels and table.shows(line)
    ]
    assert 0 < len(shown) == len(set(shown))


def test_make_figures_records_exactly_the_published_tables() -> None:
    makefile = (figures.ROOT / "Makefile").read_text().replace("\\\n", "")
    parts = re.findall(r"^PARTS \?= (.*)", makefile, re.MULTILINE)[0].split()
    part_of = {f"make figures PARTS={part}": part for part in parts}
    for part, command in re.findall(r"^FIGURES_([a-z-]+) = (.*)", makefile, re.MULTILINE):
        part_of[command] = part
    text = "".join(page.read_text() for page in figures.PAGES)
    cited = set(re.findall(r"\.csv\),\s+from\s+`(.*?)`", text)) - {"make peers", paper_figures.COMMAND}
    recorded = {re.sub(r"^python (-m )?| --keep", "", command) for command in cited}
    assert {part_of.get(command, command) for command in recorded} == set(parts)


def test_the_claim_gives_rates_and_never_rounds_the_delay_down(monkeypatch: pytest.MonkeyPatch) -> None:
    edited = {"events": 3_000, "edits": 50, "notifications": 12_000, "delay p99": 7.1}
    values = {f"edited: {name}": value for name, value in edited.items()}
    values |= {"planned time of a phase": 10}
    run = dict(workload="marketplace", subscriptions="1000000", cores="4")
    lines = [dict(run, figure=name, value=str(value)) for name, value in values.items()]
    monkeypatch.setattr(readme_claims, "read", lambda _: lines)
    numbers = re.findall(r"\d[\d.,]*", figures.BLOCKS["service-claim"]())
    assert numbers == ["4", "1,000,000", "5", "300", "1,200", "99", "8"]


def test_the_deployment_files_provide_what_the_readme_advises():
    memory, disk = re.findall(r"(\d+) GiB", readme_claims.size())
    for name in "deploy/Dockerfile", "deploy/pubsub-cluster.service", "docs/operations/sizing.md":
        text = " ".join((figures.ROOT / name).read_text().split())
        assert f"{memory} GiB of memory and {disk} GiB of disk" in text, name
    manifest = (figures.ROOT / "deploy/kubernetes.yaml").read_text()
    assert re.findall(r"(?:memory|storage): (\d+)Gi", manifest) == [memory, memory, disk]


def test_the_example_of_sizing_follows_the_formulas_of_its_page(monkeypatch):
    values = {"workers' CPU per batched event": 5_000, "coordinator's CPU per notification": 50}
    values |= {"matches per event": 10, "peak memory": 2_000, "peak /dev/shm": 500, "peak disk": 561}
    run = dict(workload="marketplace", subscriptions="1000000")
    lines = [dict(run, figure=name, value=str(value)) for name, value in values.items()]
    monkeypatch.setattr(sizing, "read", lambda _: lines)
    text = sizing.example()
    for part in "1.00 + 0.10 + 1 = 2.10", "= 6,000 MiB", "= 8,000 MiB", "about 1,600 listings":
        assert part in text
    assert "3 cores, 6 GiB of memory and 8 GiB of disk" in text
    assert "6 GiB of memory and 8 GiB of disk" in readme_claims.size()
    page = (figures.ROOT / "docs/operations/sizing.md").read_text()
    for formula in (
        f"memory = {sizing.ROUTING_FACTOR} x ({sizing.PEAK_FACTOR} x peak memory",
        f"disk   = {sizing.DISK_FACTOR} x (disk",
        f"({sizing.MATCH_BYTES} bytes x new matches a day",
        f"+ {sizing.KEY_BYTES} bytes x new keys a day",
    ):
        assert formula in page


def test_a_caption_names_each_release_of_its_rows(monkeypatch):
    monkeypatch.setattr(releases, "known", lambda: {"a": "0.10.0", "b": "0.9.0", "c": "0.9.0"})
    run = dict(workload="W0", subscriptions="1", date="2026-01-01", cpu="X", cores="2", load="1")
    for commits, named in (
        ("bc", "0.9.0"),
        ("abc", "0.9.0 and 0.10.0"),
        ("abd", "0.9.0, 0.10.0 and an unknown version"),
    ):
        caption = tables.provenance([dict(run, commit=commit) for commit in commits], "some", "make it")
        assert caption.startswith(f"Measured with {named}, 2026-01-01 on X")


def test_the_claim_takes_the_better_time_of_the_peer():
    names = ("engine, batch", "event-ruler, batch", "event-ruler, single", "event-ruler / engine, batch")
    lines = [
        dict(workload=workload, subscriptions="100000", figure=name, value=str(value))
        for workload, values in (("W0", (2, 100, 300, 50)), ("WEBHOOKS", (10, 40, 25, 4)))
        for name, value in zip(names, values, strict=True)
    ]
    assert "2.5 to 50 times" in report.claim(lines)


def test_a_table_keeps_ranges_and_names_only_its_own_processors(monkeypatch: pytest.MonkeyPatch) -> None:
    run = dict(workload="W0", subscriptions="1000", date="2026-01-01", cores="2", load="1")
    lines = [
        dict(run, figure="rate", value="1500", spread="1.2e+03 to 1.5e+03", cpu="X"),
        dict(run, figure="other", value="1", spread="", cpu="Y"),
    ]
    monkeypatch.setattr(tables, "read", lambda _: lines)
    text = tables.Table("some", "make it", {"rate": "events/s"})()
    assert text.startswith("|  | W0, 1,000 |\n| --- | --- |\n| events/s | 1,500 (1,200 to 1,500) |\n\n")
    assert "2026-01-01 on X, 2 cores, load average 1.0: " in text
    lines[0]["other_cpu"] = "0.021"
    assert "on X, 2 cores: " in tables.Table("some", "make it", {"rate": "events/s"})()
    with pytest.raises(LookupError, match="renamed"):
        tables.Table("some", "make it", {"renamed": "events/s"})()


def test_each_option_is_described_with_its_command_or_linked_from_there():
    sections = dict(part.split("\n", 1) for part in commands.render().split("\n## "))
    for names, command in commands.walk(commands.cli):
        own = sections[f"`{' '.join((commands.PROGRAM, *names))}`"]
        for name, row in commands.option_rows(command).items():
            is_linked = f"[`{name}`](" in own
            connection = sections["Connection options"] * (is_linked or "[connection options]" in own)
            assert name == "--json" or row in own + connection + sections["Shared options"] * is_linked


@pytest.mark.long
def test_the_python_reference_is_current() -> None:
    assert python_reference.main(["--check"]) == 0


def test_the_python_reference_covers_every_export() -> None:
    covered = set(re.findall(r"`(\w+)`", python_reference.INTRODUCTION))
    covered |= {kind.__name__ for kind in python_reference.CLASSES}
    covered |= set(re.findall(r"`(\w+Error)`", python_reference.PAGE.with_name("protocol.md").read_text()))
    assert {*pubsub_cluster.__all__, *client.__all__} <= covered


def test_the_table_of_warning_codes_has_every_code_that_is_issued():
    sources = (path.read_text() for path in (figures.ROOT / "pubsub_cluster").rglob("*.py"))
    text = "".join(source for source in sources if "lint.findings import" in source)
    issued = set(re.findall(r'Finding\(\s*"([a-z_]+)"', text))
    assert issued - findings.ADVICE.keys() == findings.LIKELY_MISTAKES.keys()


def test_the_page_of_limits_follows_its_constants(monkeypatch):
    assert limits.main(["--check"]) == 0
    monkeypatch.setattr("pubsub_cluster.readers.source.LINE_SIZE_BYTES_MAX", 3 * 2**30)
    assert "a longer one is refused | 3 GiB |" in limits.render()
    assert limits.main(["--check"]) == 1
