"""A cluster under ``ulimit -v``, which stands for a system that cannot map the default catalogue."""

import json
import shlex
import subprocess
import sys

import pytest

pytestmark = pytest.mark.cluster
PROGRAM = """
import json, resource, sys
from pubsub_cluster import Cluster, StartError
from pubsub_cluster.base.limits import Limits
from tests.support.clusters import next_generation

data_dir, limit_gib, rule_count, limits = json.loads(sys.argv[1])
if limit_gib:
    resource.setrlimit(resource.RLIMIT_AS, (int(limit_gib * 2**30),) * 2)
try:
    cluster = Cluster(data_dir, pin=False, limits=Limits(**limits))
    with cluster, cluster.client(timeout_s=120) as client:
        made = client.subscribe_many(f"n = {n}" for n in range(rule_count))
        if made:
            client.unsubscribe(made[0].id)
            next_generation(client)  # it compacts, so two catalogues exist at once
        print(client.publish({"n": 1}).match_count, client.tune_show()["layout"].get("epoch"))
except StartError as error:
    print(error)
"""


def run(data_dir, limit_gib, rule_count=0, **limits):
    given = json.dumps([str(data_dir), limit_gib, rule_count, limits])
    done = subprocess.run([sys.executable, "-c", PROGRAM, given], capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip(), done.stderr


@pytest.mark.parametrize(("limit_gib", "size"), [(4, "262,144"), (40, "4,194,304")])
def test_the_default_size_is_lowered_and_logged_and_a_compaction_still_fits(tmp_data_dir, limit_gib, size):
    output, log = run(tmp_data_dir, limit_gib, 10)
    assert output == "1 2" and f"subscriptions_max is {size};" in log


def test_a_size_that_the_user_has_set_is_not_lowered(tmp_data_dir):
    output, log = run(tmp_data_dir, 4, subscriptions_max=10_000_000)
    assert "does not fit into the address space" in output and "10,000,000" in output and not log


@pytest.mark.slow
def test_stored_subscriptions_that_do_not_fit_refuse_the_start_and_stay(tmp_data_dir):
    assert run(tmp_data_dir, None, 270_000)[0].startswith("1 ")
    output, log = run(tmp_data_dir, 2)
    assert "subscriptions_max" in output and "raise `ulimit -v`" in log
    assert run(tmp_data_dir, None)[0].startswith("1 ")


def test_a_detached_start_shows_the_lowered_size_and_a_stop_command_that_works(tmp_data_dir):
    command = f"{shlex.quote(sys.executable)} -m pubsub_cluster.cli"
    data = shlex.quote(str(tmp_data_dir / "a b"))
    start = f"ulimit -v {4 << 20}; {command} start --detach --no-pin --data {data}"
    done = subprocess.run(["bash", "-c", start], capture_output=True, text=True, timeout=300)
    subprocess.run(["bash", "-c", f"{command} stop --data {data}"], capture_output=True, check=True)
    assert "Note: the address space is small, so subscriptions_max is 262,144;" in done.stderr
    assert f"Stop it: pubsub-cluster stop --data {data}" in done.stdout
