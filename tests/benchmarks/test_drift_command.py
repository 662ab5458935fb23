"""The released command line of the drift benchmark."""

import csv

from benchmarks import drift


def test_the_released_flags_run_the_simulation(monkeypatch, capsys):
    flags = "--only DRIFT-SCHEMA --subscriptions 3000 --hours 4 --tick 3600 --events 50 --passes 3 --seed 2"
    monkeypatch.setattr("sys.argv", ["drift", *flags.split()])
    assert drift.main() == 0
    lines = list(csv.DictReader(capsys.readouterr().out.splitlines()))
    assert [line["from hour"] for line in lines] == ["0", "0", "2", "2", "4"]
    assert {(line["drift"], line["subscriptions"]) for line in lines} == {("DRIFT-SCHEMA", "3000")}
