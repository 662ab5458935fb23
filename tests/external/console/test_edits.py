"""The editors lose nothing without asking, and show failures where the user is looking."""

import re

import pytest

from tests.support.browser_steps import SIZES, click, refuse_question

pytestmark = pytest.mark.external


def lose_next_reply(page, url, method):
    lost = []

    def forward(route):
        if lost or route.request.method != method:
            return route.continue_()
        lost.append(route.fetch())
        route.abort()

    page.route(url, forward)


@pytest.mark.parametrize("size", SIZES)
def test_errors_and_warnings_are_in_sight(page, visit, client, expect, screenshot, size):
    page.set_viewport_size(SIZES[size])
    client.subscribe('origin = "JFK"', id="late")
    client.queue_put("mail")
    visit("Subscriptions")
    click(page, "late")
    page.get_by_label("Expression").fill('origin = "JFK" AND delay >')
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("alert")).to_be_in_viewport(ratio=0.99)
    screenshot(f"{size}-failed-save")
    page.get_by_label("Dialect").select_option("search")
    page.get_by_label("Expression").fill("oil, gas")
    expect(page.locator(".notice.warning")).to_be_in_viewport(ratio=0.99)
    expect(page.get_by_role("alert")).to_have_count(0)
    page.get_by_label("Valid from").fill("2031-01-01")
    page.get_by_label("Valid until").fill("2030-01-01")
    click(page, "Save")
    expect(page.get_by_role("alert")).to_have_text("“Valid until” must be later than “Valid from”")
    expect(page.get_by_role("alert")).to_be_in_viewport(ratio=0.99)
    page.get_by_label("Valid from").fill("")
    click(page, "Save")
    expect(page.get_by_text("Saved late.")).to_be_in_viewport()
    expect(page.locator(".notice.warning")).to_be_in_viewport()

    visit("Queues")
    click(page, "New queue")
    for name, attempts, message in (
        ("a/b", "", "cannot have this name"),
        ("mail", "", "A queue with this name exists"),
        ("other", "0", "“Attempts” needs a whole number of at least 1"),
    ):
        page.get_by_label("Attempts").fill(attempts)
        page.get_by_label("Name", exact=True).fill(name)
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_contain_text(message)
        expect(page.get_by_role("alert")).to_be_in_viewport(ratio=0.99)
        expect(page.get_by_role("alert")).not_to_contain_text(re.compile("If-None|openapi|_max"))
    screenshot(f"{size}-failed-queue")


def test_unsaved_edits_are_discarded_only_after_a_question(page, visit, client, expect):
    client.queue_put("mail"), client.queue_put("other")
    visit("Subscriptions")
    click(page, "New subscription")
    page.get_by_label("Expression").fill("n = 1")
    for leave in (
        page.get_by_role("link", name="Queues").click,
        lambda: page.evaluate("setTimeout(() => location.reload())"),
        lambda: click(page, "Sign out"),
    ):
        refuse_question(page, leave)
        expect(page.get_by_label("Expression")).to_have_value("n = 1")
        expect(page).to_have_url(re.compile("#subscriptions$"))
    page.once("dialog", lambda dialog: dialog.accept())
    visit("Queues")
    click(page, "mail")
    click(page, "Edit")
    page.get_by_label("Attempts").fill("3")
    for leave in (
        lambda: page.keyboard.press("Escape"),
        lambda: click(page, "other"),
        lambda: click(page, "New queue"),
    ):
        assert refuse_question(page, leave) == "Discard your changes?"
    page.get_by_label("Attempts").fill("10")
    page.keyboard.press("Escape")
    expect(page.get_by_role("region", name="Queue mail")).to_be_visible()


def test_spaces_around_names_are_removed_or_shown(page, visit, client, expect):
    client.subscribe("n = 1", id="old", owner="bob ")
    client.queue_put("mail", owners=["bob "])
    visit("Subscriptions")
    expect(page.get_by_role("cell", name="bob␣")).to_be_visible()
    for id, owner, message in (" a ", "tom ", "Saved a."), ("b", " ", "Saved b. Its owner is “default”."):
        click(page, "New subscription")
        for label, text in {"Id": id, "Owner": owner, "Expression": "n = 1"}.items():
            page.get_by_label(label, exact=True).fill(text)
        click(page, "Save")
        expect(page.get_by_text(message, exact=True)).to_be_visible()
    assert [one["owner"] for one in client.describe_many(["a", "b"])] == ["tom", "default"]
    visit("Queues")
    click(page, "mail")
    click(page, "Edit")
    owners = page.get_by_label("Owners", exact=True)
    expect(owners).to_have_value("bob␣")
    owners.fill("bob␣\n tom \n ")
    page.get_by_label("Once for each key").check()
    page.get_by_label("Key", exact=True).fill("id ")
    click(page, "Save")
    expect(page.get_by_text("Saved mail.")).to_be_visible()
    stored = client.queue_get("mail")
    assert (set(stored["owners"]), stored["key"]) == ({"bob ", "tom"}, "id")


def test_an_edit_that_loses_notifications_or_alarms_asks_first(page, visit, client, expect):
    client.queue_put("alarms", key="room", notify_cleared=True, on_full="drop_oldest")
    client.subscribe("n > 0")
    client.publish([{"n": 1, "room": room} for room in range(10)])
    visit("Queues")
    click(page, "alarms")
    click(page, "Edit")
    page.get_by_label("Key", exact=True).fill("floor")
    assert "Open alarms will never be" in refuse_question(page, lambda: click(page, "Save"))
    page.get_by_label("Key", exact=True).fill("room")
    page.get_by_label("Largest backlog").fill("3")
    question = refuse_question(page, lambda: click(page, "Save"))
    assert "oldest 7 notifications" in question and "alarm" not in question
    assert client.queue_get("alarms")["backlog"] == 10
    page.once("dialog", lambda dialog: dialog.accept())
    click(page, "Save")
    expect(page.get_by_text("Saved alarms.")).to_be_visible()
    assert client.queue_get("alarms")["backlog"] == 3


def test_saving_again_after_a_lost_reply_makes_one_rule_and_shows_the_secret(page, visit, client, expect):
    visit("Subscriptions")
    click(page, "New subscription")
    page.get_by_label("Expression").fill("n = 1")
    lose_next_reply(page, "**/console/draft", "POST")
    click(page, "Save")
    expect(page.locator("form .notice.bad")).to_contain_text("has not confirmed")
    click(page, "Save")
    expect(page.get_by_text("Saved ")).to_be_visible()
    assert len(list(client.subscriptions())) == 1

    visit("Queues")
    click(page, "New queue")
    page.get_by_label("Name", exact=True).fill("hook")
    page.get_by_label("Webhook URL").fill("http://127.0.0.1:1/")
    lose_next_reply(page, "**/v1/queues/hook", "PUT")
    click(page, "Save")
    expect(page.locator("form .notice.bad")).to_contain_text("has not confirmed")
    click(page, "Save")
    expect(page.get_by_text(re.compile("^whsec_"))).to_be_in_viewport()


def test_saving_changes_only_what_was_edited(page, visit, client, expect):
    client.queue_put("alarms", key="room")
    made = client.subscribe("n > 0\r\nAND room > 0", id="warm")
    client.publish({"n": 1, "room": 1})
    visit("Subscriptions")
    click(page, "warm")
    click(page, "Save")
    expect(page.get_by_text("warm is unchanged.")).to_be_visible()
    assert client.describe_many(["warm"])[0]["revision"] == made.revision
    click(page, "warm")
    page.get_by_label("Metadata").fill('{"a": 1}')
    click(page, "Save")
    expect(page.get_by_text("Saved warm.")).to_be_visible()
    client.publish({"n": 2, "room": 1})
    assert client.queue_get("alarms")["backlog"] == 1
    assert client.describe_many(["warm"], expressions=True)[0]["expr"] == "n > 0\r\nAND room > 0"


def test_a_refused_threshold_leaves_its_box(page, visit, expect, screenshot):
    visit("Tuner")
    expect(page.get_by_text("Adapting")).to_be_visible()
    page.locator("#multicast_threshold").fill("-5")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_be_in_viewport(ratio=0.99)
    expect(page.locator("#multicast_threshold")).to_have_value("")
    screenshot("refused-threshold")


def test_edits_keep_the_named_queues_and_the_watched_attributes(page, visit, client, expect):
    client.queue_put("mail", key="id", watch=["a", "b"])
    client.subscribe("n = 1", id="routed", queue="mail")
    visit("Subscriptions")
    expect(page.get_by_role("table")).to_contain_text("mail")
    click(page, "routed")
    page.get_by_label("Expression").fill("n = 2")
    click(page, "Save")
    expect(page.get_by_text("Saved routed.")).to_be_visible()
    assert client.describe("routed")["queue"] == ["mail"]
    visit("Queues")
    click(page, "mail")
    click(page, "Edit")
    page.get_by_label("Only new keys").check()
    click(page, "Save")
    expect(page.locator("dd", has_text="Only new keys")).to_be_visible()
    assert client.queue_get("mail")["watch"] == ["a", "b"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("city = Berlin", "compares city with the attribute Berlin"),
        ("rooms IN [1, 3]", "is an interval"),
        ("title LIKE '%loft%'", "plain character in LIKE"),
    ],
)
def test_a_filter_is_refused_like_an_expression(page, visit, client, expect, text, message):
    visit("Subscriptions")
    click(page, "New subscription")
    page.get_by_label("Expression").fill(text)
    expect(page.get_by_role("alert")).to_contain_text(message)
    expect(page.get_by_role("alert")).not_to_contain_text("Python")
    page.get_by_label("Dialect").select_option("search")
    page.get_by_label("Expression").fill("flat")
    page.get_by_role("textbox", name="Filter").fill(text)
    with page.expect_response("**/console/draft"):
        click(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text(re.compile(f"In “Filter”: .*{message}"))
    page.get_by_label("Dialect").select_option("sql")
    expect(page.get_by_role("alert")).to_contain_text("Only a search has a “Filter”")
    assert not list(client.subscriptions())


def test_wrong_input_is_refused_in_the_pages_words(page, visit, client, expect):
    visit("Subscriptions")
    click(page, "New subscription")
    page.get_by_label("Expression").fill("n = 1")
    expect(page.get_by_text(re.compile(r"no recent events|of \d+ recent"))).to_be_visible()
    for text, message in ("2030", "is neither a date nor a time"), ("2030-01-01T12:00", "has no time zone"):
        page.get_by_label("Valid from").fill(text)
        click(page, "Save")
        expect(page.get_by_role("alert")).to_contain_text(f"“Valid from” {message}")
        expect(page.get_by_role("alert")).not_to_contain_text("Python")
    page.once("dialog", lambda dialog: dialog.accept())
    visit("Queues")
    click(page, "New queue")
    page.get_by_label("Name", exact=True).fill("hook")
    for typed, message in (
        ({"Webhook URL": "http://127.0.0.1:1/", "Webhook headers": "A: 1\na: 2"}, "given twice"),
        ({"Webhook URL": ""}, "has headers, but no URL"),
        ({"Webhook headers": "", "Or at a fixed time": "8 am"}, "is not a time of day"),
    ):
        for label, text in typed.items():
            page.get_by_label(label, exact=True).fill(text)
        click(page, "Save")
        expect(page.get_by_role("alert")).to_contain_text(message)
        expect(page.get_by_role("alert")).not_to_contain_text("YAML")
    assert not client.queue_list() and not list(client.subscriptions())


@pytest.mark.parametrize("size", SIZES)
def test_the_next_rule_opens_with_its_id_in_sight(page, visit, client, expect, size):
    page.set_viewport_size(SIZES[size])
    client.subscribe_many({"id": name, "expr": "n = 1"} for name in ("first", "second"))
    visit("Subscriptions")
    click(page, "first")
    page.get_by_role("heading", name="Preview").scroll_into_view_if_needed()
    click(page, "second")
    expect(page.get_by_label("Id", exact=True)).to_have_value("second")
    for label in "Id", "Owner":
        expect(page.get_by_label(label, exact=True)).to_be_in_viewport(ratio=0.99)
