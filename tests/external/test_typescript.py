"""The TypeScript client, installed from `npm pack`, against a real cluster: in Node and in Chromium."""

import json
import os
import re
import shutil
import subprocess
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from pubsub_cluster import Cluster
from tests.support.gateways import ALL_ROLES

pytestmark = [pytest.mark.external, pytest.mark.cluster]
ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "clients" / "typescript"
NAME = "pubsub-cluster-client"
IMPORTS = {"imports": {NAME: f"/node_modules/{NAME}/dist/index.js"}}
RUN_SCENARIOS = """async (options) => {
    const { Client } = await import("pubsub-cluster-client");
    const { scenarios } = await import("/scenarios.js");
    const results = {};
    for (const [name, scenario] of Object.entries(scenarios)) {
        results[name] = await scenario(new Client(options), options).then(() => "passed", String);
    }
    return results;
}"""
ASK_WHO = """async (options) => {
    const { Client } = await import("pubsub-cluster-client");
    return new Client({ ...options, retryForMs: 0 }).whoami().then(JSON.stringify, String);
}"""


def run(folder, *command, **variables):
    done = subprocess.run(
        command, cwd=folder, env=os.environ | variables, capture_output=True, text=True, timeout=300
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """An application with the package, and the tests and the guide compiled against its declarations."""
    folder = tmp_path_factory.mktemp("application")
    run(SOURCE, "npm", "pack", f"--pack-destination={folder}")
    (folder / "package.json").write_text('{"type": "module"}')
    run(folder, "npm", "install", "--offline", "--no-audit", "--no-fund", *folder.glob("*.tgz"))
    assert [path.name for path in (folder / "node_modules").glob("[!.]*")] == [NAME]
    for path in (SOURCE / "test").glob("*.ts"):
        shutil.copy(path, folder)
    guide = (ROOT / "docs" / "guides" / "http.md").read_text()
    (folder / "guide.ts").write_text("\n".join(re.findall(r"```ts\n(.*?)```", guide, re.DOTALL)))
    tools = SOURCE / "node_modules"
    options = "--strict", "--target", "es2024", "--module", "nodenext", "--types", "node"
    run(folder, tools / ".bin" / "tsc", *options, "--typeRoots", tools / "@types", *folder.glob("*.ts"))
    (folder / "index.html").write_text(f'<script type="importmap">{json.dumps(IMPORTS)}</script>')
    return folder


@pytest.fixture
def port(project):
    """Serves the application on another origin than the gateway's."""
    with ThreadingHTTPServer(
        ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=project)
    ) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server.server_port
        server.shutdown()


@pytest.fixture
def options(port):
    """The address and a token of a new cluster."""
    with (
        Cluster(http="127.0.0.1:0", pin=False, cors_allow=[f"http://127.0.0.1:{port}"]) as cluster,
        cluster.client() as client,
    ):
        token = client.account_add("application", roles=ALL_ROLES)["token"]
        yield {"url": cluster.started["http"]["url"], "token": token}


def node(project, options, *arguments):
    return run(project, "node", *arguments, PUBSUB_URL=options["url"], PUBSUB_TOKEN=options["token"])


@pytest.mark.quick
def test_the_client_works_in_node(project, options):
    output = node(project, options, "--test", "--test-reporter=tap", *project.glob("*.test.js"))
    assert re.search(r"^# pass [1-9]\d+$", output, re.MULTILINE)


@pytest.mark.quick
def test_the_guide_prints_what_its_comments_say(project, options):
    expected = re.findall(r"console\.log\(.*\); // (.*)", (project / "guide.ts").read_text())
    assert expected and node(project, options, "guide.js").splitlines() == expected


def test_the_client_works_in_a_page_of_an_allowed_origin_only(browser, port, options):
    with browser.new_page() as page:
        page.goto(f"http://127.0.0.1:{port}/")
        results = page.evaluate(RUN_SCENARIOS, options)
        assert results and results == dict.fromkeys(results, "passed")
        page.goto(f"http://localhost:{port}/")
        assert "cors_allow" in page.evaluate(ASK_WHO, options)
