"""The pages choose a rule's queues, ask when a queue tells, and show what is wrong with one."""

import re

import pytest

from tests.support.browser_steps import SIZES, click, refuse_question

pytestmark = pytest.mark.external
TELLING = (
    "Key",
    "Watch",
    "Cooldown (s)",
    "Hold an alarm for (s)",
    "Notify when cleared",
    "Report silence after (s)",
)


@pytest.mark.parametrize("size", SIZES)
def test_the_rule_editor_offers_the_queues(page, visit, client, expect, screenshot, size):
    page.set_viewport_size(SIZES[size])
    client.queue_put("daily", key="id", notify_new=True, digest_at="08:00")
    client.queue_put("push")
    client.queue_put("staff", owner_prefix="staff/")
    visit("Subscriptions")
    click(page, "New subscription")
    page.get_by_label("Id", exact=True).fill("a")
    page.get_by_label("Expression").fill("n = 1")
    for name in "daily", "push", "staff":
        page.get_by_label(name, exact=True).check()
    expect(page.get_by_role("group", name="Queues")).to_contain_text("only new keys, in a digest")
    screenshot(f"{size}-queue-choice")
    click(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text(re.compile("accepts the subscription's owner.*staff"))
    page.get_by_label("staff", exact=True).uncheck()
    click(page, "Save")
    expect(page.get_by_text("Saved a.")).to_be_visible()
    assert client.describe("a")["queue"] == ["daily", "push"]
    click(page, "a")
    for name in "daily", "push":
        page.get_by_label(name, exact=True).uncheck()
    click(page, "Save")
    expect(page.get_by_text("Saved a.")).to_be_visible()
    assert client.describe("a")["queue"] is None


def test_a_queue_beyond_those_offered_is_typed(page, visit, client, expect):
    for number in range(20):
        client.queue_put(f"q{number:02}")
    client.subscribe("n = 1", id="a", queue="q18")
    visit("Subscriptions")
    click(page, "a")
    expect(page.get_by_label("q00")).not_to_be_checked()
    expect(page.get_by_label("q18")).to_be_checked()
    page.get_by_label("Other queues").fill("q19")
    click(page, "Save")
    expect(page.get_by_text("Saved a.")).to_be_visible()
    assert client.describe("a")["queue"] == ["q18", "q19"]


@pytest.mark.parametrize("size", SIZES)
def test_the_queue_editor_shows_and_saves_what_applies_to_each_answer(
    page, visit, client, expect, screenshot, size
):
    page.set_viewport_size(SIZES[size])
    client.queue_put("mail", key="id", hold_s=5, notify_cleared=True)
    visit("Queues")
    click(page, "mail")
    for answer, shown, removed, expected in (
        ("Only new keys", TELLING[:4], "“Notify when cleared”", ("id", 5, False, False, True)),
        ("Once for each key", TELLING[:4], None, ("id", 5, False, True, False)),
        ("Each time a key begins to match", TELLING[:5], None, ("id", 5, False, False, False)),
        ("Each match", TELLING[2:3], "“Hold an alarm for (s)”, “Key”", (None, None, False, False, False)),
    ):
        click(page, "Edit")
        page.get_by_label(answer, exact=True).check()
        assert tuple(one for one in TELLING if page.get_by_label(one, exact=True).is_visible()) == shown
        expect(page.locator("form .notice")).to_have_text(
            [f"With this choice, saving removes {removed}."] * bool(removed)
        )
        screenshot(f"{size}-{answer.split()[-1]}-{len(shown)}")
        assert page.evaluate("document.documentElement.scrollWidth") <= SIZES[size]["width"]
        click(page, "Save")
        expect(page.locator("dl")).to_contain_text(f"Tells{answer}")
        stored = client.queue_get("mail")
        assert (
            tuple(map(stored.get, ("key", "hold_s", "notify_cleared", "notify_once", "notify_new")))
            == expected
        )


@pytest.mark.parametrize("size", SIZES)
def test_a_queue_shows_its_problems_and_subscriptions(page, visit, client, expect, screenshot, size):
    page.set_viewport_size(SIZES[size])
    client.queue_put("daily", key="listing", digest_s=3600)
    client.queue_put("other", key="id", digest_s=3600)
    client.subscribe_many({"expr": "id > 0", "queue": queue} for queue in ("daily", "daily", "other", None))
    client.publish([{"id": number} for number in range(1, 20)])
    visit("Overview")
    expect(page.get_by_text("Most matches lack the key of the queue daily")).to_be_visible()
    screenshot(f"{size}-named-warning")
    visit("Queues")
    expect(page.get_by_role("row", name="daily").locator(".badge")).to_have_text("Key missing")
    expect(page.get_by_role("row", name="other").locator(".badge")).to_contain_text("Due in")
    click(page, "daily")
    details = page.get_by_role("region", name="Queue daily")
    expect(details.get_by_role("status")).to_have_text("Most matches lack the queue's key")
    expect(details).to_contain_text("Subscriptions3 (1 without a chosen queue)")
    screenshot(f"{size}-queue-problems")


def test_ending_alarms_is_asked_about_and_sends_cleared(page, visit, client, expect):
    def states():
        items = client.queue_receive("alarms", wait_s=30)
        client.queue_ack("alarms", items)
        return [(one.owner, one.state) for one in items]

    client.queue_put("alarms", key="room", notify_cleared=True, owners=["ann", "bob"])
    for owner in "ann", "bob":
        client.subscribe("n > 0", id=owner, owner=owner)
    client.publish({"n": 1, "room": 1})
    assert len(states()) == 2
    visit("Subscriptions")
    click(page, "ann")
    assert "This ends 1 open alarm" in refuse_question(page, lambda: click(page, "Delete"))
    rule = page.get_by_label("Expression").input_value()
    page.get_by_label("Expression").fill("n < 0")
    assert "open alarms (1) end unless" in refuse_question(page, lambda: click(page, "Save"))
    page.get_by_label("Expression").fill(rule)
    page.once("dialog", lambda dialog: dialog.accept())
    click(page, "Delete")
    expect(page.get_by_text("Deleted ann.")).to_be_visible()
    assert states() == [("ann", "cleared")]

    visit("Queues")
    click(page, "alarms")
    click(page, "Edit")
    assert "never be reported as cleared" in refuse_question(page, lambda: click(page, "Delete"))
    page.get_by_label("Owners", exact=True).fill("ann")
    assert "Owners who leave" in refuse_question(page, lambda: click(page, "Save"))
    page.once("dialog", lambda dialog: dialog.accept())
    click(page, "Save")
    expect(page.get_by_text("Saved alarms.")).to_be_visible()
    client.publish({"n": 0, "room": 1})
    assert states() == [("bob", "cleared")]


def test_discarding_a_rules_mail_is_asked_about(page, visit, client):
    client.queue_put("daily", key="id", digest_s=3600)
    client.subscribe("n > 0", id="wide", owner="ann")
    client.subscribe("n > 2", id="narrow", owner="ann")
    client.publish([{"id": n, "n": n} for n in (1, 2, 3)])
    visit("Subscriptions")
    click(page, "wide")
    assert "waiting notifications (2)." in refuse_question(page, lambda: click(page, "Delete"))
    page.get_by_label("Expression").fill("n > 1")
    assert "unless the new rule matches" in refuse_question(page, lambda: click(page, "Save"))
    page.get_by_label("Paused").check()
    assert "unless it is resumed" in refuse_question(page, lambda: click(page, "Save"))
    assert client.describe("wide")["enabled"]
