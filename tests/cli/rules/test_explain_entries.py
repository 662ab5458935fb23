"""`explain` on an envelope of several events."""

import json

import pytest

from tests.support.commands import run
from tests.support.envelopes import HEAVY, LIGHT, encoded, put_entry


@pytest.fixture
def explained(tmp_path):
    path = tmp_path / "events.ndjson"
    batch = encoded({"Entries": [put_entry(LIGHT), put_entry("{"), put_entry(HEAVY)]})
    path.write_bytes(batch + b"\n" + batch + b'\n{"detail": {"kg": 25}}\n')
    return lambda *flags: run("explain", "detail.kg > 20", "--event", str(path), "--envelope", "auto", *flags)


@pytest.mark.parametrize("line", [(), ("--line", "2")])
def test_an_entry_is_chosen_by_its_position(explained, line):
    assert json.loads(explained(*line, "--entry", "2", "--json").stdout)["holds"]
    first = explained(*line, "--json")
    assert not json.loads(first.stdout)["holds"] and "--entry" in first.stderr
    assert "entry 1 (from 0): the Detail" in explained(*line, "--entry", "1").stderr
    assert "no such event" in explained(*line, "--entry", "3").stderr


def test_a_single_event_is_entry_zero(explained):
    assert json.loads(explained("--line", "3", "--entry", "0", "--json").stdout)["holds"]
    assert "no such event" in explained("--line", "3", "--entry", "1").stderr
