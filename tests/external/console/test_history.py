"""Every view of the console shows the facts of a cluster with a history."""

import json

import pytest

from pubsub_cluster.gateway.login_links import new_login_link
from tests.support.history import MARKUP
from tests.support.history import history as history

pytestmark = pytest.mark.external
EVENT = {"price": 150, "note": MARKUP}
FACTS = {
    "Overview": ["957", "11 in 4 queues", "Swapped to index generation 2"],
    "Subscriptions": [f'price > 100 AND note = "{MARKUP}', "Paused"],
    "Queues": [f"mailbox full{MARKUP}", "HTTP 422", "Due in 24 h"],
    "Try an event": ["Queue daily: would wait in the digest", f'[note is "{MARKUP}"]'],
    "Live tail": [f'"note":"{MARKUP}"'],
    "Tuner": ["Table created", "c0, c1, c2"],
}


@pytest.mark.quick
def test_every_view_shows_the_history(page, history, expect, screenshot):
    page.goto(new_login_link(history.cluster.data_dir, history.cluster.started["http"]["url"]))
    links = page.get_by_role("navigation").get_by_role("link")
    expect(links).to_have_text(list(FACTS))  # a new view needs an entry
    for title, facts in FACTS.items():
        if title == "Live tail":  # events are sampled only while the page is open
            history.client.tail(0)
            history.client.publish(EVENT)
        links.get_by_text(title, exact=True).click()
        page.get_by_role("heading", name=title, level=1).wait_for()
        if title == "Try an event":
            page.get_by_label("Event", exact=True).fill(json.dumps(EVENT))
            page.keyboard.press("Control+Enter")
        for fact in facts:
            expect(page.locator("main")).to_contain_text(fact)
        expect(page.locator("main i")).to_have_count(0)
        screenshot(f"history-{title.split()[0].lower()}")
