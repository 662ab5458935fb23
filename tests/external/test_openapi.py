"""Schemathesis checks a gateway on loopback against its OpenAPI document."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from pubsub_cluster import Cluster
from tests.support.gateways import tenant_client

pytestmark = [pytest.mark.external, pytest.mark.cluster, pytest.mark.timeout(900)]


@pytest.mark.parametrize(
    ("tenant", "role", "selection"),
    [
        ("default", ["publisher", "subscriber", "operator"], "--exclude-operation-id-regex"),
        # Without the rights, because streams never end, a resize could start 256 workers, and a
        # generated webhook could name any host.
        ("other", ["publisher"], "--include-operation-id-regex"),
    ],
)
def test_responses_follow_the_document(tmp_path: Path, tenant: str, role: list[str], selection: str) -> None:
    with Cluster(http="127.0.0.1:0") as cluster, tenant_client(cluster, tenant, role) as http:
        http.get("/readyz").raise_for_status()
        arguments = [
            f"{cluster.started['http']['url']}/v1/openapi.json",
            f"--header=Authorization: {http.headers['authorization']}",
            f"{selection}=listen|resize|put_queue|apply_set",
            "--checks=all",
            # The document cannot say which strings are valid expressions. A batch may succeed in part.
            "--exclude-checks=positive_data_acceptance,negative_data_rejection",
            f"--max-examples={os.environ.get('OPENAPI_EXAMPLES', 20)}",
            "--seed=1",
            "--request-timeout=60",
            "--no-shrink",
            "--suppress-health-check=all",
        ]
        program = Path(sys.executable).with_name("schemathesis")
        hooks = str(Path(__file__).with_name("openapi_hooks.py"))
        environment = {**os.environ, "no_proxy": "127.0.0.1", "SCHEMATHESIS_HOOKS": hooks}
        assert subprocess.run([program, "run", *arguments], cwd=tmp_path, env=environment).returncode == 0
