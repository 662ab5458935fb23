"""A stored rule always loads with today's meaning, and the limits count what was typed."""

import functools
import itertools
import json
import operator
import tarfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from pubsub_cluster import Cluster, Engine, LimitError, Limits, highlight, search
from pubsub_cluster.base import budget
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.dialects import search_forms
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.normal_form import form_holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.language.syntax.wellformed import check_tree
from pubsub_cluster.registry.snapshots import newest_snapshot
from pubsub_cluster.storage import packed_file
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change
from pubsub_cluster.storage.layout_folder import is_current, map_part
from pubsub_cluster.storage.recompile import recompile
from tests.support.kept_catalogue import SCHEMA, new_registry, snapshot_of
from tests.support.layout_folders import build_folder

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

NAMES = ["".join(letters) for letters in itertools.product("BDKMRST", "AEIOU", "LNRST", "AO")][:250]
TINY = Limits(nodes_per_subscription_max=2, nesting_depth_max=1, string_size_bytes_max=3)


def full(text, **options):
    return search(text, fields=["title", "lead", "text"], syntax="full", **options)


def matches(rule, title, **options):
    engine = Engine(**options)
    engine.subscribe(rule)
    return bool(engine.match({"title": title}))


@pytest.mark.cluster
def test_a_cluster_starts_with_a_watchlist_in_capitals_that_0_3_0_stored(tmp_data_dir):
    with tarfile.open(Path(__file__).with_name("watchlist-0.3.0.tar.gz")) as tar:
        tar.extractall(tmp_data_dir)
    (tmp_data_dir / "data").chmod(0o700)
    with Cluster(tmp_data_dir / "data", pin=False) as cluster, cluster.client(timeout_s=300) as client:
        assert client.queue_get("mail")["backlog"] == 2
        event = {"id": 2, "title": "Bala Bank A.G. fails", "price": 1}
        assert client.publish(event, ids=True).ids_of(0) == ["cheap", "watch"]


@pytest.mark.long
def test_a_watchlist_in_capitals_is_accepted():
    rule = functools.reduce(operator.or_, [full(f'"{name} BANK AG"') for name in NAMES])
    assert check_tree(rule.expression) == 1 + 4 * len(NAMES)
    assert matches(rule, "Bala Bank AG fails")


@pytest.mark.parametrize("exact_quotes", [False, True])
@pytest.mark.parametrize("typed", ['"NEW YORK CITY" OR "BMW AG" OR IBM', "US W/2 GDP", '-"WHO aid"', "U.S."])
def test_capitals_count_like_lower_case(typed, exact_quotes):
    lower = typed.lower().replace(" or ", " OR ").replace("w/", "W/").replace("u.s.", "us")
    count = check_tree(full(lower).expression)
    rule = full(typed, exact_quotes=exact_quotes)
    Engine(limits=Limits(nodes_per_subscription_max=count)).subscribe(rule)
    with pytest.raises(LimitError):
        Engine(limits=Limits(nodes_per_subscription_max=count - 1)).subscribe(rule)


def test_spellings_add_no_levels():
    assert matches(full('"US GDP"'), "U.S. GDP", limits=Limits(nesting_depth_max=1))


def test_the_spellings_of_a_new_rule_are_bounded(monkeypatch):
    monkeypatch.setattr(budget, "SPELLINGS_PER_NODE", 0)
    with pytest.raises(LimitError, match="other spellings"):
        budget.Budget().run(expression_from_json, full("US").written)


def test_letters_without_points_are_no_abbreviation():
    assert matches(full("jacket") & ~full("ML"), "Jacket, size M/L")
    assert [(one.start, one.end) for one in highlight(full("ML"), {"title": "M/L by M. L."})] == [(7, 11)]


def test_a_saved_engine_loads_under_any_limits(tmp_path):
    engine = Engine()
    engine.subscribe('a = 1 AND (b = 2 OR NOT c = "a long text")', id="it", clear_when="a IN (2, 3, 4)")
    engine.save(tmp_path / "saved")
    loaded = Engine.load(tmp_path / "saved", limits=TINY)
    assert loaded.match({"a": 1}) == ["it"] and loaded.explain("it", {"a": 1}).id == "it"


def test_a_layout_part_of_higher_limits_is_compiled_again():
    large = f'"a IN {tuple(range(20_001))}"'.encode()
    change = Change(1, SUBSCRIBE, 1, "it", "ann", large, None, None)
    assert recompile([[change]], 1, EMPTY_SCHEMA).counts.rows == 1


@contextmanager
def written_by(is_0_4_0):
    with pytest.MonkeyPatch.context() as patch:
        if is_0_4_0:
            patch.setattr(search_forms, "_strictly", str)
            patch.setitem(packed_file.CONTENT_VERSIONS, "snapshot", 4)
            patch.setitem(packed_file.CONTENT_VERSIONS, "layout", 5)
        yield


IN_A_CHECK = {
    "or": [full("ML").written, {"op": "all", "attr": "a", "where": {"attr": "@", "op": "<", "value": 0}}]
}
OF_0_4_0 = pytest.mark.parametrize(
    ("rule", "is_0_4_0", "is_kept"),
    [
        (full("ML").written, True, False),
        (full('"size ML"').written, True, False),
        (IN_A_CHECK, True, False),
        (full("ML OR U.S").written, False, True),
    ],
)


@OF_0_4_0
def test_a_layout_part_with_unmarked_points_is_compiled_again(rule, is_0_4_0, is_kept, tmp_path):
    with written_by(is_0_4_0):
        [path] = build_folder(tmp_path, [{"id": "it", "expr": json.dumps(rule)}]).paths
    assert is_current(path) is is_kept
    form = map_part(path).catalogue.normal_form(0)
    assert not form_holds(form, flatten_event({"title": "size M/L", "a": 1}))


@OF_0_4_0
def test_a_snapshot_with_unmarked_points_is_skipped(rule, is_0_4_0, is_kept, tmp_path):
    registry, store = new_registry(), ChangeLog(tmp_path, "full")
    store.start()
    with written_by(is_0_4_0):
        store.commit([registry.stage_subscribe({"expr": rule})[0]])
        registry.apply(1)
        store.close()
        snapshot_of(registry, store, tmp_path)
    with newest_snapshot(tmp_path, store.lineage, SCHEMA, registry.version) as found:
        assert (found is not None) is is_kept
