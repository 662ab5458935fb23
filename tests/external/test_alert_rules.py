"""Which rules of alerts.yml fire in Prometheus."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.external
RULES = Path(__file__).parents[2] / "docs/operations/alerts.yml"
UPTIME, RESTARTS = "pubsub_cluster_uptime_seconds", "pubsub_cluster_worker_restarts_total"
HEALTHY = {"up": "1x60", "pubsub_cluster_backup_age_seconds": "600x60", UPTIME: "0+60x60", RESTARTS: "0x60"}
SITUATIONS = {
    "healthy": ({}, None),
    "one restart": ({UPTIME: "0+60x45 0+60x15"}, None),
    "no answer": ({"up": "1x10 0x50"}, "PubSubClusterDown"),
    "the target is gone": (dict.fromkeys(HEALTHY, "1x10 stale"), "PubSubClusterDown"),
    "workers restart": ({RESTARTS: "0+1x60"}, "PubSubClusterProcessesRestarting"),
    "the coordinator restarts": ({UPTIME: " ".join(["20 80 140"] * 20)}, "PubSubClusterProcessesRestarting"),
}


@pytest.mark.parametrize("name", SITUATIONS)
def test_the_right_rule_fires(name, tmp_path):
    assert shutil.which("promtool"), "install Prometheus (sudo apt-get install prometheus)"
    changes, alert = SITUATIONS[name]
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "50m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else [],
    }
    series = [
        {"series": f'{metric}{{job="pubsub-cluster",instance="a"}}', "values": values}
        for metric, values in (HEALTHY | changes).items()
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", "tests.yml"], cwd=tmp_path, check=True, timeout=120)
