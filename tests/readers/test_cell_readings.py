"""What a cell equals does not depend on the other rows, whichever way the table is read."""

import io
import json

import pytest
from click.testing import CliRunner

from pubsub_cluster import Engine, read_batches, read_events
from pubsub_cluster.alerts.keys import event_keys
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.protocol.batch.inputs import payload_of
from pubsub_cluster.readers.formats import csv_rows
from tests.readers.reading import Read

NEIGHBOURS = {"numbers": ["7.5"] * 3, "codes": ["07"] * 3, "words": ["none"] * 3, "flags": ["false"] * 3}
CASES = {
    "09": "v >= 9 AND v = '09' AND v * 2 = 18 AND NOT (v != 9 OR v NOT IN ('09', '10'))",
    "10115": "v IN ('01067', '10115') AND v PREFIX '101' AND v > 10000",
    "12E3": "v = '12E3' AND v = 12000",
    "1.10": "v = '1.10' AND v = 1.1",
    '"38,40"': "v CONTAINS '38,'",
    "+25000000": "v = 25000000 AND v PREFIX '+'",
    '"-$1,200.00"': "v = -1200 AND v CONTAINS '$'",
    '"$1,200"': "v = 1200",
    "($60.50)": "v = -60.5",
    "$ (60.50)": "v = -60.5",
    "$ -": "v = 0",
    "39.90 EUR": "v = 39.9",
    "CHF 1'250.50": "v = 1250.5",
    '"1.234,56 €"': "v = 1234.56",
    "75.60-": "v = -75.6",
    '"1,20,000.50"': "v = 120000.5",
    "12.5%": "v = 12.5",
    "95 %": "v = 95 AND NOT v < 20",
    "-1.5%": "v = -1.5 AND v = '-1.5%'",
    "\uff0d\uff11\uff12\uff0e\uff15": "v = -12.5",  # in full width
    "WAHR": "v = TRUE AND v = 'WAHR'",
    "F": "v = FALSE AND v = 'F'",
    "true": "v = TRUE AND v = 'true'",
    "PEN15": "v = 'PEN15' AND NOT v > 0",
    "5 PCS": "v = '5 PCS' AND NOT v > 0",
}


def table(cells):
    return "id,v\n" + "".join(f"r{at},{cell}\n" for at, cell in enumerate(cells))


def file_of(text):
    file = io.BytesIO(text.encode())
    file.name = "e.csv"
    return file


def run(tmp_path, command, rule, text, *options, code=0):
    (tmp_path / "e.csv").write_text(text)
    (tmp_path / "rule.txt").write_text(rule)
    files = ["--rules", "rule.txt", "e.csv"] if command == "match" else ["rule.txt", "--events", "e.csv"]
    arguments = [str(tmp_path / one) if "." in one else one for one in files]
    result = CliRunner().invoke(cli, [command, *arguments, "--json", *options])
    assert result.exit_code == code, result.output
    return [json.loads(line) for line in result.stdout.splitlines()], result.stderr


@pytest.fixture(params=["rows", "columns"])
def _either_reader(request, monkeypatch):
    if request.param == "columns":
        monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0)


@pytest.mark.filterwarnings("ignore:e.csv")
@pytest.mark.usefixtures("_either_reader")
def test_other_rows_do_not_decide_what_a_cell_equals():
    engine = Engine()
    for cell, rule in CASES.items():
        engine.subscribe(rule, id=cell)
    for cell in CASES:
        for others in ([], *NEIGHBOURS.values()):
            text = table([*others, cell])
            *_, event = read_events(file_of(text), header_line=1)
            (batch,) = read_batches(file_of(text), header_line=1)
            assert list(event) == ["id", "v"]
            assert cell in engine.match(event), (cell, others)
            assert cell in engine.publish(batch, ids=True).ids_of(len(others)), (cell, others)


@pytest.mark.usefixtures("_either_reader")
def test_the_commands_read_a_column_as_the_rules_compare_it(tmp_path):
    text = "hour,zip,open,from,to\n08,10115,1,9,10\n09,80331,0,10,9\n14,10115,7,x,9\n"
    for rule, lines in {
        "hour >= 9": [3, 4],
        "zip = '10115' AND zip > 9999": [2, 4],
        "open = TRUE": [2],
        "`from` < `to`": [2],
        "`from` != `to`": [2, 3, 4],
        "ANY ATTRIBUTE PREFIX '803'": [3],
    }.items():
        assert [one["line"] for one in run(tmp_path, "match", rule, text)[0]] == lines, rule
        assert run(tmp_path, "check", rule, text)[0][0]["match_count"] == len(lines), rule
    assert not run(tmp_path, "check", "hour + 1 = 10 AND zip != ''", text)[0][0]["warnings"]
    (found,), _ = run(
        tmp_path, "match", "h * 2 = 18 AND zip = '80331'", text, "--map", "hour=h", "--with-event"
    )
    assert found["event"] == {"h": "09", "zip": 80331, "open": 0, "from": 10, "to": 9}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (table(["$5", "4 €"]), "mixes the currencies $ and €"),
        (table(["12.500", "850"]), "decimals or thousands"),
        (table(["1.200 €", "2.500 €"]), "decimals or thousands"),
    ],
)
def test_an_ambiguous_amount_is_refused_where_it_may_matter(tmp_path, text, cause):
    assert cause in run(tmp_path, "match", "v < 1000", text, code=1)[1]
    assert len(run(tmp_path, "match", "id PREFIX 'r'", text)[0]) == 2
    with pytest.raises(EventError, match=cause.replace("$", r"\$")):
        list(read_events(file_of(text)))


def test_a_column_shows_numbers_unless_it_has_codes():
    assert [one["v"] for one in Read(table(["$5", "($1.50)", "1.125"])).events] == [5, -1.5, 1.125]
    assert [one["v"] for one in Read(table(["4021", "12E3"])).events] == ["4021", "12E3"]


@pytest.mark.parametrize("command", ["match", "check"])
def test_a_result_that_proves_nothing_fails(tmp_path, command):
    text = "day,n\n31.01.2026,1\n01.03.2026,2\n"
    assert "--date-format" in run(tmp_path, command, "day > '2026-02-01'", text, code=1)[1]
    run(tmp_path, command, "day > '2026-02-01'", text, "--date-format", "%d.%m.%Y")
    assert "price" in run(tmp_path, command, "price > 1", text, code=1)[1]
    run(tmp_path, command, "n > 5", text)
    run(tmp_path, command, "error > 0", "error,n\n,1\n,2\n")


@pytest.mark.filterwarnings("ignore:e.csv")
@pytest.mark.usefixtures("_either_reader")
def test_a_cell_is_the_same_key_in_every_column():
    def keys(batch):
        return event_keys(*payload_of(batch)[:2], (), "v").tolist()

    cells = ["1.1", "1.10", "7.0", "TRUE", "true"]
    expected = keys([{"v": one} for one in (1.1, "1.10", 7, "TRUE", True)])
    for cell, key in zip(cells, expected, strict=True):
        for others in NEIGHBOURS.values():
            (batch,) = read_batches(file_of(table([*others, cell])))
            assert keys(batch)[-1] == key, (cell, others)


def test_explain_shows_the_reading_that_a_rule_compares(tmp_path):
    (tmp_path / "e.csv").write_text("hour,ok\n09,yes\n")
    rule = "hour >= 9 AND hour = '09' AND ok = TRUE AND hour * 2 = 18"
    output = CliRunner().invoke(cli, ["explain", rule, "--event", str(tmp_path / "e.csv")]).output
    assert output.count("hour is 9") == 2 and 'hour is "09"' in output and "ok is True" in output
