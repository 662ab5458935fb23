"""Keyed streams at Spark's default heap, each in a JVM of its own: large results, and many micro-batches."""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import psutil
import pytest

from benchmarks.peers.fetch import NEWS
from pubsub_cluster import Cluster
from tests.pipeline.alarm_history import History, told_in
from tests.pipeline.keyed_site import KEYED, Site
from tests.support.shared_data import needs_data

pytestmark = pytest.mark.external
# Before the last third, keys have expired for several periods, and Spark has begun to keep only 100 logs.
MICRO_BATCHES = int(os.environ.get("MICRO_BATCHES", "240"))


@pytest.fixture(scope="module")
def news():
    prose = json.loads(zipfile.Path(NEWS, "prose.json").read_bytes())
    how = {"fields": ["title", "text"], "stemmed": "english", "syntax": "full", "exact_quotes": True}
    searches = [{"dialect": "search", "filter": how | {"text": one}} for one in prose["queries"][:20_000]]
    rules = [{"id": f"q{n}", "owner": f"u{n}", "expr": one} for n, one in enumerate(searches)]
    return rules, [{"title": one["title"], "text": one["text"]} for one in prose["documents"]]


class Stream:
    """The command, running."""

    def __init__(self, site, flags):
        flags += f" --output out --checkpoint {site.checkpoint.name} --key room --order-by event_id"
        command = [
            Path(sys.executable).with_name("pubsub-cluster"),
            "pipeline",
            "stream",
            "in",
            *flags.split(),
        ]
        self.log = site.folder / "log"
        with self.log.open("w") as log:
            self.process = psutil.Popen(
                [*command, "--cores=1", "--every=0.2", "--json"],
                cwd=site.folder,
                stdout=subprocess.PIPE,
                stderr=log,
            )

    def finish(self, batch_id):
        """Return a micro-batch's record."""
        for record in map(json.loads, self.process.stdout):
            if record["batch_id"] == batch_id:
                return record
        raise AssertionError(self.log.read_text())

    def children(self, word):
        found = []
        for one in self.process.children(True):
            with contextlib.suppress(psutil.NoSuchProcess):  # Hadoop runs chmod
                found += [one] * (word in " ".join(one.cmdline()))
        return found

    def memory_bytes(self):
        """A fork of the JVM, about to run a command, would count it twice."""
        lasting = [self.process, *self.process.children(), *self.children("pyspark.daemon")]
        return sum(one.memory_info().rss for one in lasting if one.is_running())

    def close(self):
        with contextlib.suppress(psutil.NoSuchProcess):
            for one in [*self.process.children(True), self.process]:
                with contextlib.suppress(psutil.NoSuchProcess):
                    one.kill()
        self.process.communicate()


def test_a_busy_key_takes_level_memory_and_a_dead_jvm_is_named(tmp_path):
    site, peaks = Site(None, tmp_path, [{"id": f"r{n}", "expr": f"celsius > {n}"} for n in range(1_000)]), []
    with contextlib.closing(Stream(site, "--rules rules.ndjson")) as stream:
        for batch_id, count in enumerate([1_000, 100_000]):
            site.add([{"room": "a", "celsius": 5_000}] * count)
            assert stream.finish(batch_id)["matches"] == 1_000 * (batch_id == 0)
            texts = [Path(f"/proc/{one.pid}/status").read_text() for one in stream.children("pyspark.daemon")]
            peaks.append(max(int(re.search(r"VmHWM:\s+(\d+)", one)[1]) >> 10 for one in texts))
        print("a worker's peak, MiB:", peaks)
        assert peaks[1] <= 1.5 * peaks[0]
        stream.children("SparkSubmit")[0].kill()
        assert stream.process.wait(60) and "JVM has ended: it was killed" in stream.log.read_text()


@needs_data(NEWS)
def test_kept_articles_fit_the_heap(tmp_path, news):
    rules, articles = news
    site = Site(None, tmp_path, rules)
    with contextlib.closing(Stream(site, "--rules rules.ndjson --keep title --keep text")) as stream:
        site.add([one | {"room": n} for n, one in enumerate(articles[:100])])
        assert stream.finish(0)["matches"] == len(site.rows("id")) > 7_000


@needs_data(NEWS)
@pytest.mark.timeout(600 + 10 * MICRO_BATCHES)
def test_many_micro_batches_equal_a_queue_and_stay_level(tmp_path, news):
    """An article is revised within two micro-batches or never, so no answer depends on when keys expire."""
    (rules, articles), site, draw, ttl_s = news, Site(None, tmp_path), random.Random(1), 90
    with Cluster(workers=1, pin=False) as cluster, cluster.client() as client:
        history = History(client, draw, rule_count=0, key_ttl_s=ttl_s, **KEYED)
        client.subscribe_many(rules[:2_000])
        flags = f"--cluster --data {cluster.data_dir} --notify-cleared --key-ttl {ttl_s} --keep text"
        stream, sizes = Stream(site, flags), []
        try:
            for batch_id in range(MICRO_BATCHES):
                if batch_id % 25 == 1:
                    client.update(f"q{draw.randrange(2_000)}", draw.choice(rules)["expr"])
                rooms = [8 * batch_id + draw.randrange(16) for _ in range(10)]
                history.publish(site.add([draw.choice(articles) | {"room": one} for one in rooms]))
                if batch_id == MICRO_BATCHES // 10:
                    while not (site.checkpoint / f"pubsub_cluster/alerts-2/{batch_id}").exists():
                        time.sleep(0.01)
                    stream.close()
                    site.checkpoint = site.checkpoint.rename(tmp_path / "moved")
                    stream = Stream(site, flags)
                state_bytes = stream.finish(batch_id)["state_bytes"]
                memory_bytes = stream.memory_bytes()
                sizes.append(
                    (state_bytes, memory_bytes, size_of(site.checkpoint) if batch_id % 10 == 0 else 0)
                )
        finally:
            stream.close()
    assert told_in(site.rows("event_id", "id", "owner", "state")) == history.told != []
    third = MICRO_BATCHES // 3
    for name, own in zip(("state", "memory", "checkpoint"), zip(*sizes, strict=True), strict=True):
        earlier, later = max(own[third:-third]), max(own[-third:])
        print(f"{name}: {earlier:,} and {later:,} bytes")
        assert later <= 1.4 * earlier, name


def size_of(folder):
    """Leave out Spark's list of all input files, which grows in any stream from files."""
    command = ["du", "-sb", "--exclude=sources", folder]  # it goes on if Spark deletes a file meanwhile
    return int(subprocess.run(command, capture_output=True, check=False).stdout.split()[0])
