"""A stream that copies what its cluster has compiled has the same rules as one that compiles them."""

import json
import random

import msgspec
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import Cluster, search
from pubsub_cluster.client import following
from pubsub_cluster.pipeline import RunningCluster
from pubsub_cluster.pipeline.directory import map_directory
from pubsub_cluster.pipeline.matching.engine import engine_of
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.rule_metadata import read_metadata
from pubsub_cluster.pipeline.rules import compiled, layer_store
from pubsub_cluster.pipeline.rules import following as followers
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.protocol.paths import client_endpoint
from pubsub_cluster.storage.layout_folder import changes_of_part, map_changes, map_part
from tests.pipeline.keyed_site import KEYED, WARM, Site
from tests.support import computed, full_searches, random_filters, searches
from tests.support.catalogue_forms import meaning
from tests.support.clusters import next_generation
from tests.support.followed_stream import Stream, rule
from tests.support.mixed_catalogue import mixed_events, mixed_rules

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.base.user_warnings.PubSubWarning")
PAST_US, FUTURE_US = 10**15, 4 * 10**15
PROGRAM = " AND ".join(f"(level > {n} OR x{n} = 1 OR NOT y{n} = 2)" for n in range(12))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(shards=1, replicas=1, pin=False) as running:
        yield running


@pytest.fixture
def own_cluster(tmp_path):
    with Cluster(tmp_path / "data", shards=1, replicas=1, pin=False) as running:
        yield running


@pytest.fixture(autouse=True)
def copy_few_rules_too(monkeypatch):
    monkeypatch.setattr(layer_store, "COPIED_ROWS_MIN", 0)


def start(spark, checkpoint, address):
    return followers.FollowedSource(address).start(spark, checkpoint)


def is_copied(folder):
    return any("ranges of handles" in one.read_text() for one in folder.rglob("manifest.json"))


def generated_rules(draw):
    expressions = draw.sample(list(mixed_rules(draw).values()), 100)
    for _ in range(20):
        expressions += [
            draw.choice([PROGRAM, "TRUE", "FALSE", "ANY ATTRIBUTE CONTAINS 'x'", "message > 'p'"]),
            searches.random_rule(draw),
            orjson.Fragment(json.dumps(searches.random_rule(draw), indent=1)),
            search(full_searches.random_query(draw, 2)[0], full_searches.FIELDS, syntax="full"),
            computed.expression(draw),
            {"dialect": "eventbridge", "filter": random_filters.random_pattern(draw)},
            {"dialect": "sql", "filter": random_filters.random_selector(draw)},
        ]
    for n, expression in enumerate(expressions):
        options = {
            "owner": f"ö{n % 7}",
            "metadata": {"é": [n, 1e22]},
            "enabled": False,
            "clear_when": draw.choice(["level < 1", orjson.Fragment('{"attr": "\\u00e9", "op": "exists"}')]),
            "valid_from": PAST_US - 2,
            "valid_until": draw.choice([PAST_US, FUTURE_US]),
        }
        yield {"id": f"é{n}", "expr": expression} | dict(draw.sample(list(options.items()), n % 3))


def stored(rules):
    """Return all that the files of a layer say about each rule."""
    [layout] = rules.layouts
    found = {row["id"]: [row] for row in pq.read_table(layout.folder.parents[1] / "rows").to_pylist()}
    for path in layout.paths:
        catalogue, directory = map_part(path).catalogue, map_directory(path)
        for row, owner in enumerate(catalogue.columns.owner):
            numbers = directory.status[row], directory.recovery[row]
            found[catalogue.subscription_id(row)] += [
                meaning(catalogue.normal_form(row)),
                catalogue.owner_name(owner),
                [column[row] for column in directory[:3]],
                [one if one < 0 else directory.condition(one) for one in numbers],
            ]
        for file in map(map_changes, changes_of_part(layout, path)):
            for one in (one for _, group in file.groups for one in group):
                name = one.subscription_id
                found[name] += [msgspec.structs.replace(one, version=0), file.details.of(name)]
    return found


def matches(spark, rules, events, at_us):
    columns = pa.schema({"n": pa.int64(), "handle": pa.int64(), "id": pa.string(), "metadata": pa.string()})
    engine = engine_of(*select_layers(spark, rules, [tuple(range(len(rules.layouts[0].parts)))]))
    made = ResultRows(columns, ("handle", "id", "metadata"), metadata=read_metadata(rules, spark))
    found = engine.match(payload_from_dicts(events), at_us)
    rows = made.of_matches(engine, found, {"n": pa.array(range(len(events)))}).to_pylist()
    return sorted(tuple(row.values()) for row in rows)


@pytest.mark.parametrize(("tenant", "part_count"), [("default", 1), ("shop", 2)])
def test_both_ways_give_the_same_rules_and_matches(spark, cluster, tmp_path, monkeypatch, tenant, part_count):
    monkeypatch.setattr(following, "LISTED_MAX", 30)
    monkeypatch.setattr(compiled, "FRAGMENT_ROWS", 50)
    monkeypatch.setattr(compiled, "part_count_for", lambda *_: part_count)
    draw, address = random.Random(tenant), RunningCluster(cluster.data_dir, tenant=tenant)
    events = mixed_events(draw, 20)
    for make in (
        searches.random_offer,
        full_searches.random_article,
        computed.event,
        random_filters.random_document,
    ):
        events += [make(draw) for _ in range(20)]
    with address.client() as client, cluster.client() as operator:
        results = client.subscribe_many(generated_rules(draw), strict=False)
        assert len([one for one in results if isinstance(one, Exception)]) < 10
        client.apply("set", [rule("member", 1)])
        client.update("é0", PROGRAM)
        client.update("é3", metadata={"only": "this"})
        client.update("é6", enabled=False)
        client.unsubscribe("é9")
        for step in ("with dead rows", "without the clauses of expired rules"):
            copied = start(spark, tmp_path / step, address)
            assert is_copied(tmp_path / step) and len(copied.layouts[0].parts) == part_count
            remote = RunningCluster(endpoint=client_endpoint(cluster.data_dir), tenant=tenant)
            own = start(spark, tmp_path / "own", remote)
            assert not is_copied(tmp_path / "own") and stored(copied) == stored(own)
            for at_us in (PAST_US - 1, PAST_US):
                assert matches(spark, copied, events, at_us) == matches(spark, own, events, at_us) != []
            client.publish([{"a": 0}])  # sets the cluster's clock
            next_generation(operator)


def test_a_checkpoint_has_only_the_accounts_live_rules(spark, cluster, tmp_path):
    def marked(name):
        mark = f"zq{name}"
        expression = f"{mark} = '{mark}' AND text CONTAINS WORDS '{mark}'"
        return {
            "id": mark,
            "owner": mark,
            "expr": expression,
            "metadata": {mark: 1},
            "clear_when": f"{mark} = 1",
        }

    names = {"default": ["plain"], "a": ["ann", "bob", "gone", "erased"], "ab": ["other"]}
    for tenant, own in names.items():
        with cluster.client(tenant=tenant) as client:
            client.subscribe_many(map(marked, own))
    with cluster.client(tenant="a") as client, cluster.client() as operator:
        client.erase_owner("zqerased")
        client.unsubscribe("zqgone")
        client.subscribe("zqold = 'zqold'", id="edited", owner="zqann")
        client.update("edited", "n = 1")
        bound = operator.account_add("ann", tenant="a", roles=["subscriber"], owner="zqann")
    marks = ["old", *[name for own in names.values() for name in own]]
    for n, (options, expected) in enumerate(
        [
            ({}, ["plain"]),
            ({"tenant": "a"}, ["ann", "bob"]),
            ({"credentials": bound}, ["ann"]),
            ({"tenant": "empty"}, []),
        ]
    ):
        start(spark, folder := tmp_path / str(n), RunningCluster(cluster.data_dir, **options))
        content = b"".join(one.read_bytes() for one in folder.rglob("*") if one.is_file())
        content += str([pq.read_table(one).to_pylist() for one in folder.rglob("*.parquet")]).encode()
        assert is_copied(folder) and [one for one in marks if f"zq{one}".encode() in content] == expected


@pytest.mark.parametrize("trouble", ["none", "compaction", "restart"])
def test_edits_during_the_start_are_not_lost(spark, cluster, request, tmp_path, monkeypatch, trouble):
    cluster = request.getfixturevalue("own_cluster") if trouble == "restart" else cluster

    def pages(client):
        rest = following.row_pages(client)
        yield next(rest)
        with address.client() as editor, cluster.client() as operator:
            editor.unsubscribe_many(["r0", "r1", "r4"])
            editor.subscribe_many([rule(name, 9) for name in ("r1", "r2", "r5", "new")], replace=True)
            if trouble == "compaction":
                next_generation(operator)
        if trouble == "restart":
            cluster.kill()
            cluster.start()
        yield from rest

    address = RunningCluster(cluster.data_dir, tenant=trouble)
    with address.client() as client:
        client.subscribe_many(rule(f"r{n}", n) for n in range(6))
    monkeypatch.setattr(following, "LISTED_MAX", 3)
    monkeypatch.setattr(compiled, "row_pages", pages)
    stream = Stream(spark, tmp_path, address, waits_for_merges=True)
    assert stream.next().keys() >= {"r2", "r3", "r5"} and is_copied(tmp_path) == (trouble == "none")
    assert stream.next() == (expected := {"r1": 9, "r2": 9, "r3": 3, "r5": 9, "new": 9})
    monkeypatch.setattr(followers, "BASE_AGE_S_MAX", 0)
    assert stream.next() == expected and stream.sizes == [5]
    stream.follower.close()


@pytest.mark.parametrize("obstacle", ["format", "unshared"])
def test_other_clusters_rules_are_compiled(spark, cluster, tmp_path, monkeypatch, obstacle):
    address = RunningCluster(cluster.data_dir, tenant=obstacle)
    if obstacle == "format":
        monkeypatch.setattr(compiled, "compiled_format", lambda: [0, 0])
    else:
        address = RunningCluster(tmp_path, client_endpoint(cluster.data_dir), tenant=obstacle)
    with address.client() as client:
        client.subscribe_many([rule("r", 1)])
    assert Stream(spark, tmp_path, address).next() == {"r": 1} and not is_copied(tmp_path)


def test_alerts_outlast_the_change_to_copied_rules(spark, cluster, tmp_path):
    site = Site(spark, tmp_path, **KEYED)
    assert site.told(a=9, b=9, c=9) == ["a", "b", "c"]
    site.rules = RunningCluster(cluster.data_dir, tenant="keyed")
    with site.rules.client() as client:
        client.subscribe_many([WARM, WARM | {"id": "paused", "enabled": False}])
    assert site.told(a=9, b=7, c=5, d=9) == ["-c", "d"] and is_copied(site.checkpoint)
