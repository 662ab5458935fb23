"""Signing in and out, also behind TLS and under a proxy's prefix."""

import contextlib
import http.client
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from pubsub_cluster import AuthenticationError, Cluster
from pubsub_cluster.gateway.login_links import FOLDER, new_login_link
from tests.external.servers import free_ports
from tests.support.gateways import make_certificate

pytestmark = pytest.mark.external
PREFIX = "/tools/alerts"


def sign_in(page, token):
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")


@contextlib.contextmanager
def prefix_proxy(port):
    """Serve a gateway under `PREFIX` and nothing else; give the URL."""

    class Forward(BaseHTTPRequestHandler):
        def forward(self):
            if not self.path.startswith(f"{PREFIX}/"):
                return self.send_error(404)
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as gateway:
                gateway.request(self.command, self.path.removeprefix(PREFIX), body, dict(self.headers))
                reply = gateway.getresponse()
                self.send_response_only(reply.status)
                for header in reply.getheaders():
                    self.send_header(*header)
                self.send_header("connection", "close")
                self.end_headers()
                self.wfile.write(reply.read())

        do_GET = do_POST = do_PUT = do_DELETE = forward

    with ThreadingHTTPServer(("127.0.0.1", 0), Forward) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}{PREFIX}"
        finally:
            server.shutdown()


def edit_and_sign_out(page, expect, cluster, url):
    page.goto(new_login_link(cluster.data_dir, url))
    page.get_by_role("link", name="Queues", exact=True).click()
    page.get_by_role("button", name="New queue").click()
    page.get_by_label("Name", exact=True).fill("mail")
    page.keyboard.press("Enter")
    expect(page.get_by_text("Saved mail.")).to_be_visible()
    token = page.evaluate("sessionStorage.token")
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_text("You are signed out.", exact=True)).to_be_visible()
    with pytest.raises(AuthenticationError), cluster.client(token=token) as late:
        late.queue_list()


def test_signing_out_under_a_prefix_ends_the_session(page, cluster, client, expect):
    with prefix_proxy(int(cluster.started["http"]["url"].rpartition(":")[2])) as url:
        edit_and_sign_out(page, expect, cluster, url)


def test_signing_out_over_tls_ends_the_session(page, expect, tmp_path):
    make_certificate(tmp_path)
    tls = {"http_cert": str(tmp_path / "cert"), "http_key": str(tmp_path / "key")}
    with Cluster(http=f"127.0.0.1:{free_ports(1)[0]}", **tls) as cluster:
        assert cluster.started["http"]["url"].startswith("https:")
        edit_and_sign_out(page, expect, cluster, cluster.started["http"]["url"])


def test_an_operator_cannot_create_and_keeps_the_accounts_token(page, cluster, client, expect):
    url, token = cluster.started["http"]["url"], client.account_add("viewer", roles=["operator"])["token"]
    page.goto(f"{url}/#subscriptions")
    sign_in(page, token)
    expect(page.get_by_text("No subscriptions yet")).to_be_visible()
    expect(page.get_by_role("button", name="New subscription")).to_have_count(0)

    link = new_login_link(cluster.data_dir, url)
    for pending in (cluster.data_dir / FOLDER).iterdir():
        os.utime(pending, (0, 0))
    page.goto(link)
    expect(page.get_by_role("alert")).to_contain_text("unknown, used or expired")
    expect(page.locator("#account")).to_contain_text("viewer")
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_text("token stays valid")).to_be_visible()
    client.account_revoke("viewer")


def test_unsaved_edits_outlast_an_expired_token(page, cluster, client, expect, screenshot):
    page.goto(f"{cluster.started['http']['url']}/#subscriptions")
    sign_in(page, client.temporary_token()["token"])
    page.get_by_role("button", name="New subscription").click()
    page.get_by_label("Expression").fill("n = 1")
    page.evaluate("token => (sessionStorage.token = token)", client.temporary_token(valid_s=1)["token"])
    expect(page.get_by_text("Your unsaved changes are kept below.")).to_be_in_viewport()
    screenshot("expired")
    sign_in(page, client.temporary_token()["token"])
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("cell", name="n = 1")).to_be_visible()
