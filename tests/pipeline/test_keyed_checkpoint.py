"""The checkpoint of a keyed stream through moves, other sources of rules, erasures and age."""

import json
import math
import random
import shutil
import warnings
from types import SimpleNamespace

import pyarrow.parquet as pq
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import Cluster, search
from pubsub_cluster.alerts.keys import Spelling
from pubsub_cluster.base.user_warnings import PubSubWarning
from pubsub_cluster.pipeline import RunningCluster
from pubsub_cluster.pipeline.keyed import job, state
from pubsub_cluster.pipeline.keyed.records import VALUE
from pubsub_cluster.pipeline.rules import following, generations, layer_store
from pubsub_cluster.pipeline.storage.files import store_json
from pubsub_cluster.pipeline.stream import QueryFailed
from pubsub_cluster.pipeline.streaming.records import read_batch
from tests.pipeline.keyed_site import KEYED, WARM, Site


@pytest.fixture(scope="module")
def cluster():
    with Cluster(shards=1, replicas=1, pin=False) as running:
        yield running


def test_a_checkpoint_that_hashed_digits_as_text_keeps_its_alarms(spark, tmp_path, monkeypatch):
    site = Site(spark, tmp_path, **KEYED)
    with monkeypatch.context() as patch:  # as 0.8.0
        patch.setattr(job, "Spelling", SimpleNamespace(AS_INTEGER=Spelling.AS_WRITTEN))
        assert site.told(**{"7": 9, "8": 9}) == ["7", "8"]
    [record] = site.checkpoint.glob(f"*/{state.STATE_DIR}/0.json")
    store_json(record, {"runs": json.loads(record.read_text())["runs"]})
    assert site.told(**{"7": 9}) == []
    assert site.told(**{"8": 4}) == ["-8"]


def test_alerts_follow_the_rules_to_other_sources_and_a_moved_checkpoint(spark, cluster, tmp_path):
    rules = [WARM, {"id": "search", "owner": "ann", "expr": search("café", fields=["room"]).written}]
    site = Site(spark, tmp_path, rules, **KEYED)
    first, second = (RunningCluster(cluster.data_dir, tenant=name) for name in ("first", "second"))
    for address in (first, second):
        with address.client() as client:
            client.subscribe_many(rules)
    file, site.rules = site.rules, first
    assert site.told(a=9, b=9, c=9, café=1) == ["a", "b", "c", "café"]
    for name in ("0", ".0.crc"):  # so that the moved checkpoint begins with a replay
        (site.checkpoint / "commits" / name).unlink()
    site.rules, site.checkpoint = file, site.checkpoint.rename(tmp_path / "moved")
    assert site.told(a=9, b=5, café=1) == ["-b"]
    site.rules = second
    assert site.told(a=9, c=5, café=1) == ["-c"]


def test_older_runs_are_searched_merged_and_freed(spark, tmp_path, monkeypatch):
    monkeypatch.setattr(state, "SMALL_SIZE_BYTES", 0)
    monkeypatch.setattr(state, "SCAN_SEEKS", 2)
    site = Site(spark, tmp_path, **KEYED, key_ttl_s=1_000, at_us=10**15)
    assert len(site.told(**{f"r{n}": 9 for n in range(2_000)})) == 2_000
    assert site.told(r1=5, r2=9) == ["-r1"]
    assert site.told(r1=9, r2=9, r3=5) == ["-r3", "r1"]  # too many to seek
    site.options["at_us"] += 2_000 * 10**6
    assert site.told(r2=9) == ["r2"]
    assert read_batch(site.checkpoint, 3).state_bytes < read_batch(site.checkpoint, 0).state_bytes / 10
    next(site.checkpoint.glob("*/alerts-2/3/*/part-*")).unlink()
    with pytest.raises(QueryFailed, match="missing or damaged"):
        site.told(r2=9)
    assert not list(site.checkpoint.glob("*/alerts-2/*/*=alerts"))


@pytest.mark.long
@pytest.mark.parametrize("size_bytes", [10**4, 10**7])
def test_runs_stay_few_and_are_rewritten_rarely(size_bytes):
    draw, runs, written_bytes, count = random.Random(1), [], 0, 20_000
    for batch_id in range(count):
        kept = state.kept_count(runs, -1)
        new_bytes = draw.randrange(2 * size_bytes) + sum(one.size_bytes for one in runs[kept:])
        runs[kept:] = [state.Run(batch_id, 0, "", new_bytes)]
        written_bytes += new_bytes
        assert len(runs) <= state.RUNS_MAX + 1
    assert written_bytes / count < state.SMALL_SIZE_BYTES + size_bytes * math.log2(count)


def test_other_columns_get_a_warning(spark, tmp_path, recwarn):
    site = Site(spark, tmp_path, [WARM | {"clear_when": None}], keep=["celsius"])
    site.told(a=9)
    site.start(once=True).awaitTermination()
    assert not [one for one in recwarn if "columns" in str(one.message)]
    with pytest.warns(
        PubSubWarning, match=r"adds \['key', 'owner', .*no longer has \['celsius'\].*mergeSchema"
    ):
        site.start(once=True, keep=[], **KEYED).awaitTermination()


def test_an_erased_owner_leaves_the_checkpoint(spark, cluster, tmp_path, monkeypatch):
    def has_name():
        files = [one for one in tmp_path.rglob("*") if one.is_file()]
        tables = [str(pq.ParquetFile(one).read().to_pylist()) for one in files if one.suffix == ".parquet"]
        return any("leaver" in one for one in tables) or any(b"leaver" in one.read_bytes() for one in files)

    monkeypatch.setattr(layer_store, "OPEN_ROWS_MAX", 3)
    follower = following.FollowedSource(address := RunningCluster(cluster.data_dir), waits_for_merges=True)
    with address.client() as client:
        client.subscribe_many([WARM | {"owner": "leaver"}, *[{"expr": f"n = {n}"} for n in range(50)]])
        for batch_id in range(5):
            follower.begin(spark, tmp_path, batch_id, 0)
            assert has_name() == (batch_id < 4)
            client.erase_owner("leaver")
            if batch_id == 2:
                monkeypatch.setattr(following, "BASE_AGE_S_MAX", 0)
                monkeypatch.setattr(generations, "REPLACED_KEPT_S", 0)
    follower.close()


def test_an_older_partial_or_damaged_copy_of_the_checkpoint_is_noticed(spark, tmp_path):
    def copy(name, *without):
        return shutil.copytree(site.checkpoint, tmp_path / name, ignore=shutil.ignore_patterns(*without))

    def warnings_at_start(checkpoint):
        site.checkpoint = checkpoint
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", PubSubWarning)
            site.start(once=True).awaitTermination()
        return " ".join(str(one.message) for one in caught if one.category is PubSubWarning)

    site = Site(spark, tmp_path, **KEYED)
    assert site.told(a=9) == ["a"]
    older = copy("older")
    assert site.told(b=9) == ["b"]
    partial, damaged = copy("partial", "pubsub_cluster"), copy("damaged", "*.crc")
    assert "micro-batches after 0" in warnings_at_start(older)
    assert "every key is reported again" in warnings_at_start(partial)
    assert warnings_at_start(damaged) == ""

    file = next(damaged.glob("*/alerts-2/1/*/part-*"))
    data, value = bytearray(file.read_bytes()), pq.ParquetFile(file).read()[VALUE][0].as_py()
    data[data.index(value[2:6])] ^= 1  # in the hash of a key, which does not compress
    file.write_bytes(data)
    with pytest.raises(QueryFailed, match="checksum"):
        site.told(a=9, b=9)
