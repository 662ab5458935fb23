"""`resize` divides workers as `start` does, and says how many result."""

import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster
from pubsub_cluster.cli.main import cli
from tests.support.clusters import wait_until


@pytest.mark.cluster
def test_resize_says_how_many_workers_result():
    with Cluster(shards=2, pin=False) as cluster, cluster.client() as client:

        def resize(options):
            wait_until(lambda: not client.status()["leaving"], "the old workers have stopped")
            return CliRunner().invoke(cli, ["resize", *options.split(), "--data", str(cluster.data_dir)])

        assert resize("--replicas 2").stdout == "2 shards x 2 replicas: 4 of 4 workers ready.\n"
        assert resize("--workers 3").stdout == "1 shard x 3 replicas: 3 of 3 workers ready.\n"
        refused = resize("--workers 3 --shards 2")
        assert refused.exit_code == 1 and "workers=3 shards=2" in refused.stderr
        assert "Specify --workers, --shards or --replicas." in resize("").stderr
        assert resize("--workers 2 --shards 2 --no-wait").stdout == (
            "Resizing from 1 shard x 3 replicas to 2 shards x 1 replica: 2 workers.\n"
        )
