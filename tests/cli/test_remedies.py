"""Following the option that a message suggests gives the right result, and no further message."""

import json
import re
import shlex
from datetime import datetime
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from pubsub_cluster import CallerError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.language.date_formats import formats_of
from pubsub_cluster.readers.dates import check_date_format

RULE = "posted >= '2026-04-15'"
FORMATS = ["%d.%m.%Y", "%m/%d/%Y", "%d/%m/%y", "%Y/%m/%d", "%d-%b-%Y", "%B %d, %Y", "%m/%d/%Y %I:%M %p"]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("rules.txt").write_text(RULE)


def run(*words: str) -> Result:
    return CliRunner().invoke(cli, words, catch_exceptions=False)


def suggested(result: Result) -> list[str]:
    found = re.search(r"--date-format ('[^']+'|\S+\w)|--lower-names|--map \S+\w", result.stderr)
    assert found, result.stderr
    return shlex.split(found[0])


def events(date_format: str, suffix: str) -> str:
    days = [datetime(2026, *day).strftime(date_format) for day in ((3, 25), (5, 11))]
    lines = ["posted;n", *(f"{day};1" for day in days)]
    lines = lines if suffix == "csv" else [json.dumps({"posted": day}) for day in days]
    Path(name := f"events.{suffix}").write_text("\n".join(lines))
    return name


@pytest.mark.parametrize("suffix", ["csv", "ndjson"])
@pytest.mark.parametrize("date_format", FORMATS)
def test_the_suggested_date_format_works(date_format: str, suffix: str) -> None:
    command = ("check", RULE, "--events", events(date_format, suffix), "--strict", "--json")
    first = run(*command)
    assert first.exit_code == 1 and "[date_format]" in first.stderr
    second = run(*command, *suggested(first))
    assert (second.exit_code, second.stderr, json.loads(second.stdout)["match_count"]) == (0, "", 1)


def test_match_and_explain_warn_about_a_rule_that_matches_too_much() -> None:
    name = events("%Y/%m/%d", "ndjson")
    assert "--date-format %Y/%m/%d" in run("explain", RULE, "--event", name, "--line", "1").stdout
    first = run("match", "--rules", "rules.txt", name)
    assert "[date_format]" in first.stderr
    second = run("match", "--rules", "rules.txt", name, "--json", *suggested(first))
    assert json.loads(second.stdout)["line"] == 2 and "Warning" not in second.stderr


@pytest.mark.parametrize("suffix", ["csv", "ndjson"])
def test_a_format_that_fits_nothing_is_reported(suffix: str) -> None:
    result = run("check", RULE, "--events", events("%d.%m.%Y", suffix), "--date-format", "%d/%m/%Y")
    assert "fits no value" in result.stderr and suggested(result)[1] == "%d.%m.%Y"


@pytest.mark.parametrize(
    "text", ["expr,valid_until\na = 1,15.01.2100", '{"expr":"a = 1","valid_until":"15.01.2100"}']
)
@pytest.mark.parametrize("command", [("load", "--dry-run"), ("check",)])
def test_the_suggested_format_reads_validity_dates(command: tuple[str, ...], text: str) -> None:
    Path("alerts").write_text(text)
    assert run(*command, "alerts", *suggested(run(*command, "alerts"))).exit_code == 0


@pytest.mark.parametrize("name", ["price", "unitPrice"])
@pytest.mark.parametrize("text", ["NAME,n\n5,1", '{"NAME": 5}'])
def test_names_in_another_case_get_one_note(name: str, text: str) -> None:
    Path("rules.txt").write_text(f"{name} = 5\n{name} > 1")
    Path("events").write_text(text.replace("NAME", name.upper()))
    first = run("match", "--rules", "rules.txt", "events")
    assert first.stderr.count("case-sensitive") == 1 and "never matched" not in first.stderr
    second = run("match", "--rules", "rules.txt", "events", "--json", *suggested(first))
    assert len(second.stdout.splitlines()) == 2 and "Note" not in second.stderr


def test_a_date_format_without_a_year_is_refused():
    with pytest.raises(CallerError, match="a day but no year"):
        check_date_format("%d.%m.")


def test_no_format_is_advised_that_reads_an_hour_as_the_year():
    assert formats_of("Oct 11 22:14:15") == [] != formats_of("11/Oct/2026:22:14:15")
