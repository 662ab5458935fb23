"""All claims of the papers are listed, and all experiments have a name."""

import csv
import json
import re

import pytest
from click.testing import CliRunner

pytest.importorskip("networkx", reason="needs the extra `reproduce`")
pytest.importorskip("matplotlib", reason="needs the extra `reproduce`")

from benchmarks.reports.paper_figures import PAPERS, VERDICTS
from pubsub_cluster.cli.reproduce import SMALL_SCALE_S, reproduce
from pubsub_cluster.papers.common.experiments.mechanisms import check_mechanisms
from pubsub_cluster.papers.common.experiments.noise import reviewed
from pubsub_cluster.papers.common.experiments.outcome import Verdict, read_lines
from pubsub_cluster.papers.common.measuring.record import RESULTS, ROOT, read
from pubsub_cluster.papers.figures import FIGURES, RECORDED

CLAIMS = {"RR-4089": ("RR", 54), "TOPSS": ("TOPSS", 34), "RIABOV": ("RIABOV", 27), "HTREE": ("HTREE", 42)}
CLAIMS |= {"LESUB": ("LESUB", 33)}


def test_all_190_claims_are_listed() -> None:
    assert sum(count for _, count in CLAIMS.values()) == 190
    for paper, (prefix, count) in CLAIMS.items():
        assert list(PAPERS[paper]) == [f"{prefix}-{number:02d}" for number in range(1, count + 1)]
        for claim in PAPERS[paper].values():
            assert claim.where and claim.says and claim.holds_when.partition(":")[0][0] in "ECRSN"


def test_recorded_verdicts_refer_to_existing_claims_and_experiments() -> None:
    with (RESULTS / "claims.csv").open() as file:
        rows = list(csv.DictReader(file))
    assert len({row["claim"] for row in rows}) == len(rows)
    for row in rows:
        assert row["claim"] in FIGURES[row["experiment"]].claims and row["verdict"] in VERDICTS
        assert row["ours"] and (row["verdict"] == "holds" or row["why"])
        assert row["verdict"] != "fails" or row["why"].startswith(("Measured: ", "Conjecture: "))
        claim = FIGURES[row["experiment"]].claims[row["claim"]]
        assert claim.columns().items() <= row.items() and bool(claim.correction) == bool(row["corrected"])


def test_each_failing_claim_has_one_cause():
    page = (ROOT / "docs/papers.md").read_text()
    cells = re.findall(
        r"^\| (?:the paper|the hardware|our method|our implementation) \| (.*?) \|", page, re.M
    )
    failing = [row["claim"] for row in read("claims") if row["verdict"] == "fails" and not row["correction"]]
    assert sorted(", ".join(cells).split(", ")) == sorted(failing)


def test_a_claim_that_needs_a_correction_does_not_hold_as_stated():
    corrected = {
        row["claim"]: (row["verdict"], row["corrected"]) for row in read("claims") if row["correction"]
    }
    assert set(corrected.values()) == {("fails", "holds")}
    assert corrected.keys() >= {
        "HTREE-07",
        "HTREE-38",
        "RIABOV-04",
        "RIABOV-23",
        "RR-45",
        "TOPSS-07",
        "TOPSS-14",
        "TOPSS-18",
    }


def test_reproduce_states_each_claim_and_checks_its_folder_first(tmp_path, monkeypatch):
    done = CliRunner().invoke(reproduce, ["riabov-4", "--out", str(tmp_path)])
    assert PAPERS["RIABOV"]["RIABOV-27"].says in " ".join(done.stdout.split()) and "In all: " in done.stdout
    assert not re.search(r"\b[ECRSN]:", done.stdout) and "\n  paper  " in done.stdout
    monkeypatch.setitem(FIGURES, "riabov-4", FIGURES["riabov-4"]._replace(run=None))
    done = CliRunner().invoke(reproduce, ["riabov-4", "--out", str(tmp_path / "riabov-4.csv" / "more")])
    assert isinstance(done.exception, NotADirectoryError)


def test_reproduce_names_the_verdicts_that_differ_from_the_recorded_ones(tmp_path, monkeypatch):
    recorded = json.loads(RECORDED.read_text())
    assert recorded == {row["claim"]: row["verdict"] for row in read("claims")}
    (tmp_path / "other.json").write_text(json.dumps(recorded | {"HTREE-36": "fails"}))
    monkeypatch.setattr("pubsub_cluster.papers.figures.RECORDED", tmp_path / "other.json")
    done = CliRunner().invoke(reproduce, ["htree-t3", "--out", str(tmp_path)])
    assert done.stdout.splitlines()[-1] == "HTREE-36: holds here; recorded at the paper's scale: fails"


def test_each_experiment_has_a_duration():
    assert SMALL_SCALE_S.keys() == FIGURES.keys()


@pytest.mark.long
@pytest.mark.parametrize("name", FIGURES)
def test_recorded_runs_used_their_mechanism_and_decide_nothing_within_noise(name: str) -> None:
    lines = read_lines(RESULTS / "papers" / f"{name}.csv")
    check_mechanisms(name, lines)
    if timed_verdicts := FIGURES[name].timed_verdicts:
        recorded = [
            Verdict(row["claim"], row["verdict"], "") for row in read("claims") if row["experiment"] == name
        ]
        assert reviewed(recorded, lines, timed_verdicts) == recorded
