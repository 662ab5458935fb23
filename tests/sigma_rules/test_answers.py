"""All shared rules over all shared events: the run that `match` makes, against what the naive matcher found.

`tests/data/sigma-matches.txt` is what ``python -m benchmarks.matching.sigma_naive`` prints for the same
rules and events; neither rules nor events are in this repository.
"""

import json
from functools import cache
from pathlib import Path
from typing import Any
from xml.sax.saxutils import escape

import pytest

from benchmarks.matching.sigma_naive import NaiveRules, NumberedEvent, answers_of, from_text, to_text
from pubsub_cluster.embedded import Engine
from pubsub_cluster.file_matching.detector import Detector
from pubsub_cluster.file_matching.matching import EngineMatcher
from pubsub_cluster.file_matching.rules import RuleBook, read_book
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.readers import BadLine, Reader
from tests.support.shared_data import SIGMA_RULES, WINDOWS_EVENTS, needs_events, needs_rules, sigma_rule_set

pytestmark = [pytest.mark.xdist_group("sigma"), pytest.mark.long]
Triple = tuple[str, str, int]


def frozen() -> set[Triple]:
    text = (Path(__file__).parents[1] / "data" / "sigma-matches.txt").read_text()
    return {(rule, file, line) for (rule, file), lines in from_text(text).items() for line in lines}


@cache
def book() -> RuleBook:
    pytest.importorskip("sigma", reason="pySigma is not installed (the extra `sigma`)")
    return read_book([SIGMA_RULES])


def detected(rules: RuleBook, archives: list[Path]) -> set[Triple]:
    """What the engine finds in the events of some archives."""
    bad: list[BadLine] = []
    detector = Detector(rules.expressions, EngineMatcher(Engine(), rules), bad.append, rules.form({}))
    found: set[Triple] = set()
    for block in Reader(map(str, archives), on_bad=bad.append).blocks():
        for line, positions in detector.matches_of(block):
            found |= {(rules.rules[position].id, block.file, line) for position in positions}
    assert not bad
    return found


def test_answer_file_round_trips() -> None:
    answers = {("a", "x.json"): [1, 2, 70], ("a", "y.json"): [5], ("b", "x.json"): [3]}
    assert to_text(answers) == "a x.json 1 1 68\na y.json 5\nb x.json 3\n"
    assert from_text(to_text(answers)) == answers


@needs_rules
@needs_events
@pytest.mark.timeout(1_800)
def test_all_events_give_the_recorded_detections() -> None:
    rules = book()
    assert len(rules.rules) >= 0.995 * 2_399
    assert len(rules.rules) + len(rules.refused) + len(rules.not_applicable) == 3_141
    assert detected(rules, sorted(WINDOWS_EVENTS.glob("*.zip"))) == frozen()


@needs_rules
def test_the_naive_run_leaves_out_no_rule_by_its_log_source() -> None:
    pytest.importorskip("sigma", reason="pySigma is not installed (the extra `sigma`)")
    rules = sigma_rule_set().rules[::20]
    values = {
        "Channel": ("security",),
        "EventID": ("4688",),
        "Image": ("C:\\Users\\x\\Downloads\\powershell.exe",),
        "CommandLine": ("powershell -enc AAAA http://x vssadmin delete shadows",),
    }
    found = NaiveRules(rules).match(values)
    assert sorted(found) == sorted(rule.id for rule in rules if holds(rule.expression, values))
    assert answers_of(rules, [NumberedEvent("f", 1, values)]).keys() == {(name, "f") for name in found}


def exports_of(event: dict[str, Any]) -> list[dict[str, Any]]:
    """A flat event as evtx_dump, Winlogbeat, EvtxECmd and Splunk would export it."""
    data = {name: str(value) for name, value in event.items() if name.isalnum()}
    channel, event_id, provider = (data.pop(name) for name in ("Channel", "EventID", "SourceName"))
    system = {"Channel": channel, "EventID": event_id, "Provider": {"#attributes": {"Name": provider}}}
    payload = json.dumps({"EventData": {"Data": [{"@Name": name, "#text": data[name]} for name in data]}})
    items = "".join(f'<Data Name="{name}">{escape(value)}</Data>' for name, value in data.items())
    header = f'<Provider Name="{provider}"/><EventID>{event_id}</EventID><Channel>{channel}</Channel>'
    return [
        {"Event": {"System": system, "EventData": data}},
        {"winlog": {"channel": channel, "event_id": event_id, "provider_name": provider, "event_data": data}},
        {"ChunkNumber": 0, "Channel": channel, "EventId": event_id, "Provider": provider, "Payload": payload},
        {"result": {"_raw": f"<Event><System>{header}</System><EventData>{items}</EventData></Event>"}},
    ]


@needs_rules
@needs_events
def test_exports_of_recorded_events_give_the_same_detections(tmp_path: Path) -> None:
    answers = frozen()
    places = set({rule: (file, line) for rule, file, line in sorted(answers)}.values())
    lines: list[str] = []
    expected: set[Triple] = set()
    for block in Reader(sorted(WINDOWS_EVENTS.glob("*.zip"))).blocks():
        for number, line in block.numbered():
            if (block.file, number) in places:
                rules = [each[0] for each in answers if each[1:] == (block.file, number)]
                for export in exports_of(json.loads(line)):
                    lines.append(json.dumps(export))
                    expected |= {(rule, "exports.json", len(lines)) for rule in rules}
    (tmp_path / "exports.json").write_text("\n".join(lines))
    assert len(expected) > 400 and detected(book(), [tmp_path / "exports.json"]) == expected
