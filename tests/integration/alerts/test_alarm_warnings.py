"""Mistakes that would silence alarms get a warning."""

import itertools

import pytest
from click.testing import CliRunner

from pubsub_cluster import Engine, read_subscriptions
from pubsub_cluster.cli.rules.check import check
from tests.simulation.cluster import SimulatedCluster

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.base.user_warnings.SubscriptionWarning")
RANGES = [f"t {op} {bound}" for op in ("<", "<=", "=", ">=", ">") for bound in (2, 4)]


@pytest.fixture
def client():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster.client(tenant="shop")


def warns(made):
    return "may_never_clear" in {one.code for one in made.warnings}


@pytest.mark.parametrize("form", ["{}", "NOT {}", "{} AND u = 1", "{} OR u = 2"])
def test_a_condition_is_warned_of_exactly_if_it_implies_its_rule(form):
    engine, texts = Engine(), list(map(form.format, RANGES))
    engine.subscribe_many({"id": one, "expr": one} for one in texts)
    matched = [set(engine.match({"t": t, "u": 1})) for t in range(1, 6)]
    for rule, condition in itertools.product(texts, repeat=2):
        is_implied = all(rule in own for own in matched if condition in own)
        assert warns(engine.subscribe(rule, clear_when=condition)) == is_implied, (rule, condition)


def test_each_way_to_make_a_rule_warns(client):
    rule = {"expr": "t > -15", "clear_when": "t > -12"}
    for own in (client, Engine()):
        assert all(map(warns, own.subscribe_many(rule | {"id": name} for name in "ab")))
        assert not warns(own.update("a", "t < -15")) and warns(own.update("a", "t > -20"))
        assert warns(own.subscribe("failed", clear_when="code = 0", dialect="search"))
        assert not warns(own.subscribe("failed", clear_when="fine", dialect="search"))
    assert [one["code"] for one in client.apply("s", [rule]).warnings] == ["may_never_clear"]


def test_check_compares_a_condition_with_the_events(tmp_path):
    (rules := tmp_path / "rules.csv").write_text("expr,clear_when\ncelsius > 8,celcius < 6\n")
    found = CliRunner().invoke(check, [str(rules), "--events", '{"celsius": 9}'])
    assert "celcius" in found.output and "may_never_clear" in found.output


@pytest.mark.parametrize("row", ["bike,english", '"{""text"": ""bike""}",'])
def test_options_of_a_search_in_a_table_get_a_note_with_a_form_that_works(tmp_path, row):
    (path := tmp_path / "rules.csv").write_text(f"dialect,expr,stemmed\nsearch,{row}\n")
    with pytest.warns(UserWarning, match="words to find") as found:
        list(read_subscriptions(path))
    cell = str(found[0].message).partition("write expr as ")[2].rstrip(".").replace('"', '""')
    path.write_text(f'id,expr\na,"{cell}"\n')
    (engine := Engine()).subscribe_many(read_subscriptions(path))
    assert engine.match({"title": "Road bikes"}) == ["a"]


@pytest.mark.parametrize("cell", ["NULL", "\\N", "N/A", "-"])
def test_an_exported_null_is_no_condition(tmp_path, cell):
    (path := tmp_path / "rules.csv").write_text(f"id,expr,clear_when\na,t > 8,{cell}\n")
    assert list(read_subscriptions(path)) == [{"id": "a", "expr": "t > 8"}]


def test_apply_warns_when_it_removes_a_rule_that_watches_devices(client):
    client.queue_put("q", key="id", silence_s=900, owners=["fleet"])
    client.apply("s", [{"expr": "id IN (1, 2)", "owner": "fleet"}, {"id": "other", "expr": "id = 1"}])
    client.publish({"id": 1})
    for dry_run in (True, False):
        plan = client.apply("s", [{"expr": "id IN (1, 2, 3)", "owner": "fleet"}], dry_run=dry_run)
        [warning] = plan.warnings
        assert {warning["id"], "other"} == set(plan.removed) and "stops watching" in warning["message"]
