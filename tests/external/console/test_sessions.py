"""Signing in and out, also behind TLS and under a proxy's prefix."""

import contextlib
import http.client
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from pubsub_cluster import AuthenticationError, Cluster
from pubsub_cluster.gateway.login_links import FOLDER, LINK_VALID_S, new_login_link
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


@pytest.mark.parametrize("width", [1280, 390])
def test_the_header_names_the_account_that_a_save_uses(page, cluster, client, expect, screenshot, width):
    page.set_viewport_size({"width": width, "height": 800})
    first, second = (
        client.account_add(f"{one}{width}", tenant=one, roles=["subscriber"]) for one in ("a", "b")
    )
    page.goto(f"{cluster.started['http']['url']}/#subscriptions")
    sign_in(page, first["token"])
    page.get_by_role("button", name="New subscription").click()
    page.get_by_label("Id", exact=True).fill(f"moved{width}")
    page.get_by_label("Expression").fill("n = 1")
    client.account_revoke(f"a{width}")
    expect(page.locator("#account")).to_have_text("Signed out")
    sign_in(page, "wrong")
    sign_in(page, second["token"])
    expect(page.locator("#account")).to_have_text(f"b{width} · b")
    expect(page.locator("#account")).to_be_visible()
    expect(page.get_by_text(f"You are now b{width} of the tenant b.")).to_be_in_viewport()
    screenshot(f"other-account-{width}")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text(f"Saved moved{width}.")).to_be_visible()
    with cluster.client(tenant="b") as other:
        assert other.describe(f"moved{width}")["enabled"]


def test_a_link_works_once_within_its_hour_for_a_session_of_twelve(page, cluster, client, expect):
    def link_of_age(age_s):
        link = new_login_link(cluster.data_dir, cluster.started["http"]["url"])
        for pending in (cluster.data_dir / FOLDER).iterdir():
            os.utime(pending, (time.time() - age_s,) * 2)
        return link

    page.goto(link_of_age(LINK_VALID_S + 1))
    expect(page.get_by_role("alert")).to_contain_text("unknown, used or expired")
    page.goto(link := link_of_age(LINK_VALID_S - 120))
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()
    name = page.locator("#account").inner_text().partition(" ")[0]
    [expires_at] = [one["expires_at"] for one in client.account_list() if one["name"] == name]
    assert expires_at - time.time() == pytest.approx(12 * 3600, abs=600)

    page.evaluate("token => (sessionStorage.token = token)", client.temporary_token(valid_s=1)["token"])
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    expect(page.locator("#account")).to_be_empty()
    page.goto(link)
    expect(page.get_by_role("alert")).to_contain_text("unknown, used or expired")
