"""The workloads of real articles, as far as they run without Java and their data."""

import shutil
from random import Random

import orjson
import pytest

from benchmarks.peers import __main__ as command
from benchmarks.peers import fetch, news, report
from benchmarks.peers.comparison import EXTRA, MISSING, differences
from benchmarks.peers.systems import ENGINE, LUCENE
from benchmarks.reports import figures
from pubsub_cluster import Engine
from pubsub_cluster.papers.common.measuring import record
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from tests.benchmarks.small_news import MATCHES, use_small_news


def test_each_pass_has_new_texts_and_the_same_matches(tmp_path, monkeypatch) -> None:
    use_small_news(tmp_path, monkeypatch)
    draw, engine = news.draw(Random(1), 5, is_boolean=True), Engine()
    for number, rule in enumerate(draw.rules):
        engine.subscribe(news.expression(rule).decode(), id=str(number))
    events = list(map(draw.event, range(12 * len(MATCHES))))
    assert len({text for event in events for text in event.values()}) == 2 * len(events)
    found = list(map(news.NewsOracle(draw.rules).match, map(orjson.dumps, events)))
    assert sorted(found) == sorted(12 * list(MATCHES.values()))
    assert found == [sorted(map(int, engine.match(event))) for event in events]


def test_news_is_skipped_without_its_data(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.setattr(command.gc, "disable", lambda: None)
    monkeypatch.setattr(fetch, "NEWS", tmp_path / "absent.zip")
    monkeypatch.setattr(fetch, "java_command", pytest.fail)
    assert command.main(["NEWS", "NEWS-BOOLEAN"]) == 0
    assert capsys.readouterr().err.count(f"is skipped: {fetch.NEWS} is not there") == 2


def test_small_differences_are_counted_and_large_ones_refused() -> None:
    expected = {0: list(range(1_000))}
    assert differences("peer", {0: list(range(30, 1_020))}, expected, ()) == {MISSING: 3, EXTRA: 2}
    with pytest.raises(WrongAnswer, match="31 are missing and 20 extra"):
        differences("peer", {0: list(range(31, 1_020))}, expected, ())


def test_a_workload_is_recorded_alone_with_its_own_commit_and_processor(tmp_path, monkeypatch) -> None:
    def others():
        lines = record.read(report.CSV)
        return [line for line in lines if line["workload"] != "NEWS"], report.claim(lines)

    shutil.copy(record.RESULTS / "peers.csv", tmp_path)
    monkeypatch.setattr(record, "RESULTS", tmp_path)
    monkeypatch.setattr(record, "commit", lambda: "abc")
    monkeypatch.setattr(record, "cpu_model", lambda: "Z80")
    before = others()
    samples = {(ENGINE, "batch"): [1], (LUCENE, "batch"): [2], (LUCENE, MISSING): [0.5], (LUCENE, EXTRA): [0]}
    record.write(report.CSV, report.results_of("NEWS", 20_000, samples).figures(), keep_others=True)
    assert others() == before
    text = figures.BLOCKS["peers-headline"]()
    assert " and Z80, " in text
    assert "NEWS: Lucene Monitor lacks 0.5% of our matches and adds 0%." in text
    assert "Z80" not in figures.BLOCKS["ticks"]()
