"""Tabs for the console's tests. Set SCREENSHOTS to a folder to keep pictures."""

import os
from pathlib import Path

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.gateway.login_links import new_login_link
from tests.external.servers import free_ports

WAIT_MS = 60_000


@pytest.fixture
def expect():
    from playwright.sync_api import expect

    expect.set_options(timeout=WAIT_MS)
    return expect


@pytest.fixture
def page(browser):
    """A new tab. A script error or a violation of the content security policy fails the test."""
    faults = []
    tab = browser.new_page(viewport={"width": 1280, "height": 800}, ignore_https_errors=True)
    tab.set_default_timeout(WAIT_MS)
    tab.on("pageerror", lambda error: faults.append(error.stack))
    tab.on("console", lambda line: "Content Security Policy" in line.text and faults.append(line.text))
    yield tab
    tab.close()
    assert not faults


@pytest.fixture
def screenshot(page):
    def take(name):
        if folder := os.environ.get("SCREENSHOTS"):
            for scheme in ("dark", "light"):
                page.emulate_media(color_scheme=scheme)
                page.screenshot(path=Path(folder, f"{name}-{scheme}.png"))

    return take


@pytest.fixture(scope="module")
def cluster():
    with Cluster(http=f"127.0.0.1:{free_ports(1)[0]}", webhook_allow=["127.0.0.1"]) as started:
        yield started


@pytest.fixture
def client(cluster):
    with cluster.client(timeout_s=60) as connected:
        yield connected
        connected.unsubscribe_many([one.id for one in connected.subscriptions()])
        for queue in connected.queue_list():
            connected.queue_delete(queue["name"])


@pytest.fixture
def visit(page, cluster):
    """Sign in with a login link, and return a function that opens a view by keyboard."""
    page.goto(new_login_link(cluster.data_dir, cluster.started["http"]["url"]))

    def open_view(title):
        page.get_by_role("link", name=title, exact=True).press("Enter")
        page.get_by_role("heading", name=title, level=1).wait_for()

    return open_view
