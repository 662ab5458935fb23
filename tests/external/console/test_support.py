"""The answers to "why did no notification arrive?" are complete and true."""

import re
import ssl

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.coordinator.activity.recorder import TAILS_MAX
from pubsub_cluster.gateway.login_links import new_login_link
from tests.external.servers import free_ports
from tests.support.gateways import make_certificate
from tests.support.webhook_server import WebhookServer

pytestmark = pytest.mark.external


def test_a_popular_event_shows_the_named_owners_rules(page, visit, client, expect, screenshot):
    client.queue_put("daily", owner_prefix="daily/")
    client.subscribe_many({"expr": 'cat = "phone"', "owner": f"daily/{n}"} for n in range(80))
    client.subscribe('cat = "phone"', id="hers", owner="dayly/anna")
    client.subscribe_many({"expr": f"id = {n}", "owner": "dayly/anna"} for n in range(12))
    visit("Try an event")
    page.get_by_label("Event", exact=True).fill('{"id": 50, "cat": "phone"}')
    page.keyboard.press("Control+Enter")
    matches = page.get_by_role("region", name=re.compile("^Matches")).locator(".reason")
    page.get_by_role("button", name="Show 45 more").click()
    page.get_by_role("button", name="Show more").click()
    expect(matches).to_have_count(81)
    page.get_by_label("Owner").fill("dayly/anna ")
    page.keyboard.press("Enter")
    expect(matches.locator(".badge")).to_have_text(["Match", "No queue takes it"])
    expect(page.get_by_role("region", name="Nearest misses").locator(".reason")).to_have_count(12)
    screenshot("owners-matches")
    page.get_by_label("Owner").fill("anna")
    page.keyboard.press("Enter")
    expect(page.get_by_text("No subscription has exactly the owner “anna”.")).to_be_visible()


def test_the_tail_shows_or_counts_what_it_missed(page, visit, client, expect, screenshot):
    client.subscribe("n > 0", owner="tailed")
    visit("Live tail")
    expect(page.get_by_text("0 sampled of 0 published events")).to_be_visible()
    page.evaluate("Object.defineProperty(document, 'hidden', { value: true })")
    client.publish([{"n": 1}] * 30)
    rows = page.locator("tbody tr")
    expect(page.get_by_text("5 sampled of 30 published events")).to_be_visible()

    page.get_by_role("button", name="Explain").first.hover()
    client.publish({"n": 0})
    expect(page.get_by_text("Paused · 1 new event")).to_be_visible()
    page.mouse.move(0, 0)
    expect(rows).to_have_count(6)

    page.context.set_offline(True)
    expect(page.get_by_text("Disconnected.")).to_be_visible()
    for other_filter in range(TAILS_MAX):  # ends the tab's sampling, as five seconds offline would
        client.tail(text=str(other_filter))
    page.context.set_offline(False)
    expect(page.get_by_text("Events may be missing")).to_be_in_viewport()
    screenshot("tail-gap")


@pytest.mark.parametrize("width", [1280, 390])
def test_the_tail_shows_the_filtered_rule_first_and_opens_the_others(
    page, visit, client, expect, screenshot, width
):
    page.set_viewport_size({"width": width, "height": 800})
    client.subscribe_many({"id": f"a-long-name-{n}", "expr": "n > 0", "owner": f"u{n}"} for n in range(9))
    visit("Live tail")
    for label, text, first in ("Notified owner", "u7", 7), ("Matched subscription", "a-long-name-8", 8):
        page.get_by_label(label).fill(text)
        with page.expect_response(re.compile(f"={text}")):
            page.keyboard.press("Enter")
        client.publish({"n": 1, "title": "A flat with three rooms and a balcony"})
        expect(page.locator("tbody a").first).to_have_text(f"a-long-name-{first}")
    expect(page.get_by_role("button", name="Explain")).to_be_in_viewport(ratio=0.99)
    screenshot(f"tail-{width}")
    page.get_by_role("button", name="and 6 more").click()
    expect(page.get_by_role("region", name="Matches")).to_contain_text("9 subscriptions")


def test_a_failing_webhook_over_https_is_tried_again_and_gets_a_new_secret(
    page, expect, screenshot, tmp_path, monkeypatch
):
    make_certificate(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert"))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    with (
        WebhookServer(tls) as receiver,
        Cluster(http=f"127.0.0.1:{free_ports(1)[0]}", webhook_allow=["127.0.0.1"]) as cluster,
        cluster.client() as client,
    ):
        receiver.respond = lambda _: [b"HTTP/1.1 503 Busy\r\nRetry-After: 3600\r\nContent-Length: 0\r\n\r\n"]
        first_secret = client.queue_put("orders", webhook={"url": receiver.url})["secret"]
        client.subscribe("n > 0")
        client.publish({"n": 1})
        page.goto(new_login_link(cluster.data_dir, cluster.started["http"]["url"]))
        page.get_by_role("link", name="Queues", exact=True).click()
        expect(page.get_by_role("row", name="orders")).to_contain_text(re.compile("Failing.*503"))
        page.get_by_role("button", name="orders").click()
        page.once("dialog", lambda dialog: dialog.accept())
        page.get_by_role("button", name="Rotate secret").click()
        secret = page.get_by_text(re.compile("^whsec_"))
        expect(secret).to_be_in_viewport()
        assert secret.inner_text() != first_secret
        screenshot("rotated-secret")
        receiver.respond = lambda _: 204
        page.get_by_role("button", name="Try again now").click()
        expect(page.get_by_text("1 queued, 1 acknowledged")).to_be_visible()


def test_a_queue_with_only_dead_letters_says_so_and_they_age(page, visit, client, expect):
    client.queue_put("mail", attempts_max=1)
    client.subscribe("n > 0")
    client.publish({"n": 1})
    client.queue_nack("mail", client.queue_receive("mail"), error="refused")
    visit("Queues")
    expect(page.get_by_role("row", name="mail")).to_contain_text("Dead letters")
    page.get_by_role("button", name="mail").click()
    age = page.locator(".short .age")
    expect(age).not_to_have_text(age.inner_text())


def test_a_resume_without_effect_is_an_error(page, expect, tmp_data_dir):
    with Cluster(tmp_data_dir) as cluster, cluster.client() as client:
        token = client.account_add("ann", owner="ann", roles=["subscriber"])["token"]
        client.queue_put("hers", owners=["ann"])
    with Cluster(tmp_data_dir, http=f"127.0.0.1:{free_ports(1)[0]}", suspend_queues=True) as cluster:
        page.goto(f"{cluster.started['http']['url']}/#queues?name=hers")
        page.get_by_label("Token").fill(token)
        page.keyboard.press("Enter")
        page.get_by_role("button", name="Resume").click()
        expect(page.get_by_text("is still suspended")).to_be_in_viewport()
        expect(page.get_by_text("Resumed")).to_have_count(0)


def test_search_finds_the_words_of_clear_when(page, visit, client, expect):
    client.subscribe("c > 8", id="warm", owner="ann", clear_when="door = 'closed'")
    client.subscribe("c > 9", id="hot", owner="ann")
    visit("Subscriptions")
    for label, text in ("Search", "closed"), ("Filter by owner", "ann"):
        with page.expect_response(re.compile(f"={text}")):
            page.get_by_label(label).fill(text)
        expect(page.locator("tbody button")).to_have_text(["warm"])
