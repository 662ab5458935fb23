"""The readings that `match` asks for give the same answers as all readings."""

import io

import pytest

from pubsub_cluster import Engine, read_events
from pubsub_cluster.file_matching.readings import readings_of
from pubsub_cluster.language.cells import ALL_READINGS
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.readers import Reader, ReadOptions

CELLS = ["$2,021.50", "09", "2020", "1.10", "yes", "1", "1,772,704,800.0", "2026-03-05", "N/A", "15%", "true"]
RULES = [
    *("a >= '2020'", "a BETWEEN '5' AND '3000'", "a NOT BETWEEN '5' AND '3000'", "a > 5", "a < STRING '2'"),
    *("a = '2026-03-05'", "a >= '2026-03-05T09:00Z'", "a IN ('2026-03-05', 'x')", "a != '2026-03-05'"),
    *("a = '09'", "a = TRUE", "a != 9", "a PREFIX '1'", "NUMBER(a) = 9", "a * 2 > 10", "a = b", "a < b"),
    *("a[0] >= '2020'", "ALL a (@ >= '2020')", "a[0] = b", "a[0] != b", "a[0] = '09'", "a[0] = TRUE"),
]


@pytest.mark.parametrize("usual", ["x", "7.5", "false"])
@pytest.mark.parametrize("rule", RULES)
def test_a_rule_gets_the_readings_that_it_tests(rule, usual):
    rows = [(usual, usual)] * 200 + [(one, other) for one in CELLS for other in CELLS]
    text = "".join(f'"{a}","{b}"\n' for a, b in [("a", "b"), *rows]).encode()
    holds = compile_expression(expression := expression_from_any(rule))

    def answers(readings):
        options = ReadOptions(format="csv", decimal=".", readings=readings)
        events = Reader(io.BytesIO(text), options, on_note=lambda _: None).events()
        return [holds(flatten_event(event)) for event in events]

    assert answers(readings_of([expression])) == answers(ALL_READINGS)


def test_a_form_keeps_its_cells_when_its_names_and_dates_are_converted():
    engine = Engine()
    engine.subscribe("qty = 9 AND qty = '09' AND gift = true AND day = '2026-03-05'", id="it")
    form = io.BytesIO(b"Qty=09&Gift=true&Day=05.03.2026\n")
    [event] = read_events(form, format="form", lower_names=True, date_format="%d.%m.%Y")
    assert engine.match(event) == ["it"]
