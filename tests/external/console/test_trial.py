"""“Try an event” says why no mail came, and words a forecast as one."""

import json
import re

import pytest

from tests.support.browser_steps import SIZES, click
from tests.support.clusters import wait_until
from tests.support.webhook_server import WebhookServer

pytestmark = pytest.mark.external
EVENT = {"id": 1, "pay": 60}


@pytest.fixture
def try_event(page, visit):
    """Return a function that tries an event for an owner, and returns the rows of the result."""

    def try_event(event=EVENT, owner="ann"):
        if "#try" not in page.url:
            visit("Try an event")
        page.get_by_label("Event", exact=True).fill(json.dumps(event))
        page.get_by_label("Owner").fill(owner)
        page.keyboard.press("Enter")
        return page.locator(".reason")

    return try_event


@pytest.mark.parametrize(("status", "label"), [(410, "Queue suspended"), (503, "Waits for a retry")])
def test_a_webhook_that_refuses_is_red(client, try_event, expect, status, label):
    with WebhookServer() as receiver:
        receiver.respond = lambda _: [
            b"HTTP/1.1 %d No\r\nRetry-After: 3600\r\nContent-Length: 0\r\n\r\n" % status
        ]
        client.queue_put("orders", webhook={"url": receiver.url})
        client.subscribe("pay > 50", id="a", owner="ann")
        client.publish(EVENT)
        wait_until(lambda: client.queue_get("orders")["last_error"], "the refusal")
        row = try_event()
        expect(row.locator(".badge.bad", has_text=label)).to_be_visible()
        expect(row.locator(".badge.good")).to_have_text(["Match"])
        expect(row.locator(".queue-outcomes .bad")).to_contain_text(re.compile(f"Queue orders: .*{status}"))


@pytest.mark.quick
@pytest.mark.parametrize("size", SIZES)
def test_one_screen_shows_each_rule_of_an_owner_with_its_queue(
    page, client, try_event, expect, screenshot, size
):
    page.set_viewport_size(SIZES[size])
    client.queue_put("daily", key="id", digest_at="08:00", time_zone="Europe/Berlin")
    client.queue_put("push", key="id", notify_new=True)
    client.queue_put("sms", key="id")
    client.queue_put("small", backlog_max=1)
    for name in "daily", "push", "sms", "small":
        client.subscribe("pay > 50", id=f"by-{name}", owner="ann", queue=name)
    client.subscribe("pay > 50", id="off", owner="ann", queue="daily", enabled=False)
    client.subscribe("pay > 90", id="off-and-high", owner="ann", queue="daily", enabled=False)
    client.publish(event := EVENT | {"id": size})  # a key is new only once, and the tests share a cluster
    client.subscribe("pay > 40", id="later", owner="ann", queue="push")
    client.queue_ack("push", client.queue_receive("push"))
    client.queue_nack("sms", client.queue_receive("sms"), error="no credit", delay_s=600)
    client.queue_release("small", client.queue_receive("small"))
    rows = try_event(event)
    for id, badges, text in (
        (
            "by-daily",
            ["Match", "Already waiting"],
            r"daily: already waiting in the digest until .* 08:00:00 CE",
        ),
        ("by-push", ["Match", "Already reported"], r"push: already reported, as found at .* UTC"),
        (
            "by-sms",
            ["Match", "Already waiting", "Waits for a retry"],
            r"from .* on; attempts so far: 1.*no credit",
        ),
        ("by-small", ["Match", "Queue full"], "small: .*the queue is full"),
        ("later", ["Match", "Not new"], "push: not new"),
        (
            "off",
            ["All conditions hold", "Paused"],
            "daily: would send nothing, as the subscription is paused",
        ),
        ("off-and-high", ["1 condition fails", "Paused"], "daily: would send nothing, as there is no match"),
    ):
        row = rows.filter(has=page.get_by_text(id, exact=True))
        expect(row.locator(".badge:not(.warning:has-text('Another'))")).to_have_text(badges)
        expect(row).to_contain_text(re.compile(text))
    rows.first.scroll_into_view_if_needed()
    screenshot(f"{size}-why-no-mail")
    assert page.evaluate("document.documentElement.scrollWidth") <= SIZES[size]["width"]
    expect(try_event(EVENT | {"id": 2}).first).to_contain_text(
        re.compile("Would wait.*daily: would wait in the")
    )


def test_without_any_queue_a_match_says_that_none_takes_it(client, try_event, expect):
    client.subscribe("pay > 50", owner="ann")
    expect(try_event().locator(".badge.bad")).to_have_text(["No queue takes it"])


def test_the_owner_outlasts_a_visit_to_the_editor(page, client, try_event, expect):
    client.subscribe("pay > 90", id="high", owner="ann")
    try_event().get_by_text("Open in the editor").click()
    page.get_by_label("Expression").fill("pay > 50")
    click(page, "Save")
    expect(page.get_by_text("Saved high.")).to_be_visible()
    page.go_back()
    expect(page.get_by_label("Owner (optional)")).to_have_value("ann")
    expect(page.get_by_role("region", name="Matches of ann")).to_contain_text("high")
