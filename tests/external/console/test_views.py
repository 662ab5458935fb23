"""The console's views and states, against a real cluster."""

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest.mock import ANY

import pytest

from pubsub_cluster import Cluster, attr, search
from pubsub_cluster.gateway.login_links import new_login_link
from tests.external.servers import free_ports
from tests.support.clusters import next_generation

pytestmark = pytest.mark.external
MARKUP = "<b>bold</b> & <img alt=x>"
BIG = 2**53 + 1  # JavaScript would round it


def test_each_view_of_a_new_cluster_says_why_it_is_empty(page, visit, expect, screenshot):
    for title, text in {
        "Overview": "No events in this period",
        "Subscriptions": "No subscriptions yet",
        "Queues": "No queues yet",
        "Try an event": "No event tried yet",
        "Live tail": "Waiting for events",
        "Tuner": "No hash tables",
    }.items():
        visit(title)
        expect(page.get_by_text(text).first).to_be_visible()
        screenshot(f"empty-{title.split()[0].lower()}")
    assert "login" not in page.url
    page.get_by_label("Theme").select_option("dark")
    page.reload()
    expect(page.locator("html")).to_have_css("color-scheme", "dark")


def test_the_overview_names_the_costliest_subscriptions(page, visit, client, expect, screenshot):
    client.subscribe("s = 1 AND t MATCHES '[a-m][a-z]{30}[0-9]'", id=MARKUP)
    client.subscribe("s = 1 AND ALL v (@ > 0)", id="positive")
    next_generation(client)
    client.publish([{"s": 1, "t": f"{'abc' * 200}{number}", "v": [1] * 200} for number in range(100)])
    visit("Overview")
    row = page.get_by_role("row").filter(has_text=MARKUP)
    expect(row).to_contain_text(re.compile("t MATCHES.*µs"))
    expect(page.get_by_role("img", name="Median")).to_be_visible()
    screenshot("latency")
    row.scroll_into_view_if_needed()
    screenshot("costliest")


@pytest.mark.quick
def test_the_editor_works_by_keyboard_and_previews(page, visit, client, expect, screenshot):
    client.publish([{"city": "Paris"}, {"city": "Rome"}])
    visit("Subscriptions")
    keys = page.keyboard
    keys.press("Tab")
    keys.press("Enter")
    expect(page.get_by_label("Id", exact=True)).to_be_focused()
    for text in ("../a?b", MARKUP, ""):
        keys.type(text)
        keys.press("Tab")
    keys.type("city LIKE ")
    expect(page.locator("form .notice.bad")).to_contain_text("^")
    screenshot("error-expression")
    keys.type("'P%'")
    expect(page.locator("form .notice.bad")).to_contain_text("% is a plain character")
    screenshot("refused-mistake")
    page.get_by_label("Dialect").press("ArrowDown")
    expect(page.get_by_text("Matches 1 of")).to_be_visible()
    keys.press("Control+Enter")
    expect(page.get_by_role("cell", name=MARKUP)).to_be_visible()
    assert client.publish([{"city": "Porto"}], ids=True).ids_of(0) == ["../a?b"]

    page.get_by_role("button", name="../a?b").press("Enter")
    expect(page.get_by_label("Dialect")).to_have_value("sql")
    page.once("dialog", lambda dialog: dialog.accept())
    page.get_by_role("button", name="Delete").press("Enter")
    expect(page.get_by_text("No subscriptions yet")).to_be_visible()


def test_states_are_shown_and_validity_and_metadata_are_edited(page, visit, client, expect, screenshot):
    tree = {"attr": "n", "op": "=", "value": 1}
    client.apply("shop", [{"id": "a?&b", "expr": tree, "metadata": {"n": BIG}}])
    client.subscribe("n = 1", id="paused", enabled=False)
    client.subscribe("n = 1", id="early", valid_from="2999-01-01")
    client.subscribe("n = 1", id="over", valid_until=5)
    visit("Subscriptions")
    states = page.locator("tbody .badge")
    expect(states).to_have_text(["Active", "Paused", "Not yet valid", "Expired"])
    page.get_by_role("button", name="a?&b").click()
    expect(page.get_by_text("the set “shop”")).to_be_visible()
    page.reload()
    expect(page.get_by_label("Metadata")).to_have_value(re.compile(str(BIG)))
    page.get_by_label("Valid until").fill("2999-01-01T12:00")
    page.get_by_label("Paused").check()
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("time zone")
    page.get_by_label("Valid until").fill("2999-01-01T12:00Z")
    screenshot("editor-fields")
    page.get_by_role("button", name="Save").click()
    expect(states).to_have_text(["Paused"])
    [stored] = client.describe_many(["a?&b"], expressions=True)
    assert (stored["expr"], stored["metadata"], stored["valid_until"]) == (
        tree,
        {"n": BIG},
        32472187200000000,
    )
    page.get_by_role("button", name="a?&b").click()
    page.get_by_label("Metadata").fill("")
    client.update("a?&b", "n = 2")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("has changed")


def test_an_area_is_drawn_and_survives_an_edit(page, visit, client, expect, screenshot):
    rings = [[[0, 0], [4, 1], [5, 4], [2, 3], [0, 4]], [[1, 1], [2, 1], [1, 2]]]
    area = attr("place").inside({"type": "Polygon", "coordinates": rings})
    client.subscribe(search("loft", ["title"]) & area, id="loft", owner="ann")
    client.subscribe(area, id="plain", owner="ann")
    visit("Subscriptions")
    expect(page.get_by_role("img", name="Outline of an area")).to_have_count(2)
    page.get_by_role("button", name="loft").click()
    expect(page.locator("form").get_by_role("img", name="Outline of an area")).to_be_visible()
    box = page.get_by_role("textbox", name="Filter")
    expect(box).to_have_value("place INSIDE \u2039area 1\u203a")
    screenshot("area-editor")
    box.fill(f"NOT {box.input_value()}")
    page.get_by_role("button", name="Save").click()
    expect(page.locator("tbody tr").first).to_contain_text("NOT place INSIDE area")
    matches = client.publish([{"title": "loft", "place": [at, at]} for at in (1.2, 3)], ids=True)
    assert [matches.ids_of(0), matches.ids_of(1)] == [["loft"], ["plain"]]


def test_a_search_is_listed_edited_and_explained_as_typed(page, visit, client, expect, screenshot):
    def rule(text):
        return search(text, ["title", "text"], "english", syntax="full")

    typed = '"bank of england" subsidy -wind'
    client.subscribe(rule(typed) & (attr("n") < BIG), id="bank", owner="ann")
    client.subscribe(rule("coal") | rule("solar"), id="either", owner="anna")
    client.subscribe(rule("tariff -solar"), id="miss", owner="bob")
    client.subscribe_many({"id": f"s{n}", "expr": rule("sol*")} for n in range(6))
    text = f"{'Other news. ' * 30}The Bank of England doubts {MARKUP} solar subsidies. {'More news. ' * 30}"
    event = {"n": 1, "title": "Subsidy ends", "text": text}
    visit("Subscriptions")
    rows = page.locator("tbody tr")
    expect(rows.first).to_contain_text("Search in title, text · english stems")
    expect(rows.nth(1)).to_contain_text("search “coal” OR search “solar”")
    page.get_by_role("button", name="bank").click()
    expect(page.get_by_label("Expression")).to_have_value(typed)
    screenshot("search-editor")
    page.get_by_label("Exact accents").check()
    page.get_by_role("button", name="Save").click()
    expect(rows.first).to_contain_text(re.compile(f"n < {BIG}.*english stems · exact accents"))
    page.get_by_label("Filter by owner").fill("ann")
    expect(rows).to_have_count(1)

    visit("Try an event")
    page.get_by_label("Event", exact=True).fill(json.dumps(event))
    page.keyboard.press("Control+Enter")
    marks = page.locator(".reason", has_text=typed).locator("mark")
    expect(marks).to_have_text(["Subsidy", "Bank of England", "subsidies"])
    expect(page.get_by_text("“tariff” is not found")).to_be_visible()
    expect(page.locator("main b, main img")).to_have_count(0)
    screenshot("search-trial")
    page.get_by_role("button", name="Show 3 more").click()
    page.get_by_text("All conditions").last.click()
    page.get_by_text("Open in the editor").last.scroll_into_view_if_needed()
    screenshot("search-miss")

    client.queue_put("daily", digest_at="08:00", time_zone="Europe/Berlin")
    client.publish(event)
    visit("Queues")
    expect(page.get_by_text("Due at 08:00")).to_be_visible()
    screenshot("due")


def test_a_tried_event_says_what_each_queue_would_do(page, visit, client, expect, screenshot):
    client.queue_put("daily", owner_prefix="daily/", key="id", digest_at="08:00", time_zone="Europe/Berlin")
    client.queue_put("instant", owner_prefix="instant/", key="id")
    for name, owner in {"ann": "daily/7", "bob": "instant/8", MARKUP: "dayly/9"}.items():
        client.subscribe("pay > 50", id=name, owner=owner)
    client.publish(event := {"id": 1, "pay": 60})
    visit("Try an event")
    page.get_by_label("Event", exact=True).fill(json.dumps(event))
    page.keyboard.press("Control+Enter")
    ann, bob, misspelt = (page.locator(".reason").nth(at) for at in range(3))
    expect(ann).to_contain_text(
        re.compile(r"Queue daily: already waiting in the digest until .* 08:00:00 CES?T")
    )
    expect(ann).to_contain_text("Other queues: instant")
    expect(bob.locator(".badge")).to_have_text(["Match", "Already waiting", "No consumer"])
    expect(misspelt.locator(".badge")).to_have_text(["Match", "No queue takes it"])
    expect(page.locator("main b, main img")).to_have_count(0)
    screenshot("queue-outcomes")


def test_clear_when_is_edited_and_listed_as_text(page, visit, client, expect):
    client.subscribe("c > 8", id="warm", clear_when="c < 6")
    visit("Subscriptions")
    page.get_by_role("button", name="warm").click()
    expect(page.get_by_label("Clear when")).to_have_value("c < 6")
    page.get_by_label("Clear when").fill("c = '<b>cold</b>'")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("cell", name="clear when c = '<b>cold</b>'")).to_be_visible()


def test_the_tail_is_filtered_and_shows_chosen_columns(page, visit, client, expect, screenshot):
    client.subscribe("flight.to = 'LAX'", id="lax", owner="ann")
    events = [
        {"n": BIG + n, "flight": {"to": "LAX" if n == 50 else "SFO"}, MARKUP: [1, MARKUP]} for n in range(60)
    ]
    visit("Live tail")
    page.get_by_label("Notified owner").fill("ann")
    with page.expect_response(re.compile("owner=ann")):
        page.keyboard.press("Enter")
    client.publish(events)
    page.get_by_text("Columns").click()
    for name in ("flight.to", "n", MARKUP):
        page.get_by_label(name, exact=True).check()
    page.reload()
    expect(page.locator("tbody code")).to_have_text(["LAX", str(BIG + 50), f"1, {MARKUP}"])
    expect(page.locator("main b, main img")).to_have_count(0)
    page.get_by_text("Columns").click()
    screenshot("tail-columns")
    page.get_by_label("Matched subscription").fill("unknown")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("No subscription has this id")


def test_search_pages_and_counts(page, visit, client, expect):
    client.subscribe_many({"id": f"n{n}", "expr": f"n = {n}"} for n in range(120))
    client.publish([{"n": 117}] * 3)
    visit("Subscriptions")
    rows = page.locator("tbody tr")
    expect(rows).to_have_count(50)
    page.get_by_role("button", name="Show more").click()
    expect(rows).to_have_count(100)
    page.get_by_label("Search").fill("n11")
    expect(page.get_by_text("11 shown · searched all 120 subscriptions")).to_be_visible()
    page.get_by_label("Order").select_option("Most matched")
    expect(rows).to_have_count(1)
    expect(rows.locator("td").nth(4)).to_have_text("3")


def test_dead_letters_are_paged_replayed_and_purged(page, visit, client, expect, screenshot):
    client.queue_put("mail", attempts_max=1)
    client.queue_put("other", owners=["nobody"])
    client.subscribe("n > 0", owner=MARKUP)
    client.publish([{"n": BIG, "note": MARKUP}] * 22)
    client.queue_nack("mail", client.queue_receive("mail"), error=MARKUP)
    visit("Queues")
    queues = page.get_by_role("region", name="All queues").locator("tbody tr")
    expect(queues).to_have_count(2)
    page.get_by_label("Search").fill("mai")
    expect(queues).to_have_count(1)
    page.get_by_role("button", name="mail").press("Enter")
    details = page.get_by_role("region", name="Queue mail")
    letters = details.locator(".short tbody tr")
    expect(letters).to_have_count(20)
    expect(letters.first.get_by_role("cell", name=MARKUP, exact=True)).to_have_count(2)
    expect(letters.first).to_contain_text(str(BIG))
    expect(page.locator("main b, main img")).to_have_count(0)
    screenshot("queues")

    details.get_by_role("button", name="Next").press("Enter")
    expect(letters).to_have_count(2)
    letters.first.get_by_role("button", name="Replay").press("Enter")
    expect(details.get_by_text("Replayed 1 dead letter.")).to_be_visible()
    page.once("dialog", lambda dialog: dialog.dismiss())
    details.get_by_role("button", name="Purge all").press("Enter")
    page.once("dialog", lambda dialog: dialog.accept())
    letters.first.get_by_role("button", name="Purge").press("Enter")
    expect(letters).to_have_count(20)
    page.reload()
    details.get_by_role("button", name="Replay all").press("Enter")
    expect(details.get_by_text("No dead letters")).to_be_visible()
    assert client.queue_get("mail")["backlog"] == 21
    client.queue_delete("mail")
    expect(details.get_by_role("alert")).to_be_visible()


def test_open_alarms_are_shown_and_an_edit_keeps_a_hold_of_zero(page, visit, client, expect, screenshot):
    client.queue_put("alarms", key="room", hold_s=0, order_by="version", notify_cleared=True)
    client.subscribe("celsius > 8", id="warm", owner=MARKUP)
    client.publish([{"room": room, "celsius": 9, "version": 1} for room in (BIG, "cellar")])
    visit("Queues")
    page.get_by_text("alarms", exact=True).click()
    expect(page.get_by_text("Until the cooldown ends")).to_be_visible()
    page.get_by_text("Open alarms").click()
    alarms = page.locator("details", has_text="Open alarms")
    expect(alarms.locator("tbody tr", has_text=str(BIG))).to_contain_text(MARKUP)
    alarms.scroll_into_view_if_needed()
    screenshot("alarms")
    alarms.get_by_label("Owner").fill("nobody")
    alarms.get_by_role("button", name="Show").click()
    expect(alarms).to_contain_text("No alarm is open.")

    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Cooldown (s)").fill("60")
    screenshot("alarms-editor")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Saved alarms.")).to_be_visible()
    stored = client.queue_get("alarms")
    assert (stored["hold_s"], stored["order_by"], stored["cooldown_s"]) == (0, "version", 60)


@pytest.mark.parametrize(
    ("label", "setting", "shown"),
    [
        ("Hold an alarm", "hold_s", "The events\u2019 own"),
        ("Report silence", "silence_s", "Reports silence after"),
    ],
)
def test_a_queue_gets_event_time_or_silence(page, visit, client, expect, screenshot, label, setting, shown):
    client.queue_put("timed", key="room", order_by="time")
    visit("Queues")
    page.get_by_text("timed", exact=True).click()
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("falls silent" if setting == "silence_s" else "begins to match").check()
    page.get_by_label(label).fill("900")
    page.get_by_label("Forget the order").fill("600")
    if setting == "hold_s":
        page.get_by_label("own time").check()
    screenshot(f"{setting}-editor")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text(shown, exact=True)).to_be_visible()
    screenshot(setting)
    stored = client.queue_get("timed")
    assert (stored[setting], stored["order_ttl_s"], stored["event_time"]) == (900, 600, setting == "hold_s")


def test_a_queue_is_created_edited_and_deleted(page, visit, client, expect, screenshot):
    visit("Queues")
    page.get_by_role("button", name="New queue").click()
    page.get_by_label("Each time a key begins").check()
    typed = {"Name": "hook", "Owners": f"ann\n{MARKUP}", "Key": "id", "Or at a fixed time": "Mon 08:00"}
    typed |= {"Webhook URL": "http://127.0.0.1:1/", "Webhook headers": "X-Key: a: b"}
    for label, text in typed.items():
        page.get_by_label(label, exact=True).fill(text)
    screenshot("queue-editor")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text(re.compile("^whsec_"))).to_be_visible()
    stored = client.queue_get("hook")
    assert (set(stored["owners"]), stored["key"], stored["digest_at"]) == ({"ann", MARKUP}, "id", "Mon 08:00")
    expect(page.get_by_text("Every Mon at 08:00 UTC")).to_be_visible()

    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Cooldown (s)").fill("60")
    page.get_by_label("Key", exact=True).fill("host\ndisk")
    page.get_by_label("Notify when cleared").check()
    page.get_by_label("Repeat after each cooldown").check()
    screenshot("queue-editor-hidden")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Saved hook.")).to_be_visible()
    stored |= {
        "key": ["host", "disk"],
        "notify_cleared": True,
        "repeat": True,
    }
    assert client.queue_get("hook") == stored | {"cooldown_s": 60, "consumers": ANY}

    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Webhook URL").fill("http://127.0.0.1:2/other")
    page.get_by_label("Cooldown (s)").fill("")
    page.get_by_label("Repeat after each cooldown").uncheck()
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("not sent to another host")
    expect(page.get_by_role("alert")).not_to_contain_text("--reset")
    page.get_by_label("Webhook headers").fill("X-Other: c")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Saved hook.")).to_be_visible()
    stored = client.queue_get("hook")
    assert (stored["cooldown_s"], stored["webhook"]["headers"]) == (0, ["X-Other"])

    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Webhook headers").fill("")
    client.queue_put("hook", attempts_max=3)  # someone else's change
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("has changed since you opened it")
    assert client.queue_get("hook")["attempts_max"] == 3

    page.once("dialog", lambda dialog: dialog.accept())
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name="Edit").click()
    page.once("dialog", lambda dialog: dialog.accept())
    page.get_by_role("button", name="Delete").click()
    expect(page.get_by_text("Deleted hook.")).to_be_visible()
    assert not client.queue_list()


def test_waiting_notifications_are_listed_and_charted(page, visit, client, expect, screenshot):
    client.queue_put("mail")
    for owner in ("ann", MARKUP):
        client.subscribe("n > 0", owner=owner)
    client.publish([{"n": BIG}] * 12)
    visit("Overview")
    delivery = page.get_by_role("region", name="Delivery")
    expect(delivery).to_contain_text("24 in 1 queue")
    expect(delivery.get_by_role("img")).to_have_accessible_name("Waiting: 24")
    delivery.get_by_role("link").click()
    page.get_by_role("button", name="mail").click()
    page.get_by_text("Waiting notifications").click()
    rows = page.locator(".waiting tbody tr")
    expect(rows).to_have_count(20)
    page.get_by_role("button", name="Later ones").click()
    expect(rows).to_have_count(4)
    page.get_by_label("Owner", exact=True).fill(MARKUP)
    page.keyboard.press("Enter")
    expect(rows).to_have_count(12)
    expect(rows.first).to_contain_text(str(BIG))
    expect(page.locator("main b, main img")).to_have_count(0)
    screenshot("queue-waiting")


# It comes first: a tail keeps recording for some seconds after another test has opened it.
def test_an_event_from_the_tail_is_explained(page, visit, client, expect, screenshot):
    client.subscribe(f"n = {BIG}", id=MARKUP)
    client.subscribe(f"n = {BIG} AND note = 'other'", id="close")
    visit("Live tail")
    expect(page.get_by_text("Waiting for events")).to_be_visible()
    client.publish([{"n": BIG, "note": MARKUP}, {"n": 1}])
    expect(page.locator("tbody .badge")).to_have_text(["Unmatched", "1 match"])
    expect(page.locator("main b, main img")).to_have_count(0)
    page.get_by_label("Show").select_option("matched")
    page.get_by_role("button", name="Explain").click()
    expect(page.get_by_role("region", name="Matches")).to_contain_text(MARKUP)
    expect(page.get_by_role("region", name="Nearest misses")).to_contain_text(f'note is "{MARKUP}"')
    page.get_by_label("Event", exact=True).fill('{"n": ')
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("alert")).to_contain_text(re.compile("json", re.IGNORECASE))
    screenshot("error-event")


def test_every_view_fits_a_phone(page, visit, client, expect, screenshot):
    client.queue_put("mail")
    client.subscribe('origin = "JFK" AND dest IN ("LAX", "SFO") AND delay > 60', id="late-to-california")
    client.publish({"origin": "JFK", "dest": "LAX", "delay": 75})
    page.set_viewport_size({"width": 390, "height": 844})
    for title in ("Overview", "Subscriptions", "Queues", "Try an event", "Live tail", "Tuner"):
        visit(title)
        expect(page.get_by_text("Loading…").filter(visible=True)).to_have_count(0)
        for link in page.get_by_role("navigation").get_by_role("link").all():
            expect(link).to_be_in_viewport(ratio=0.99)
        if title == "Subscriptions":
            expect(page.locator("tbody code")).to_be_in_viewport(ratio=0.99)
        screenshot(f"phone-{title}")
        assert page.evaluate("document.documentElement.scrollWidth") <= 390, title


def test_a_suspended_webhook_is_resumed(page, visit, client, expect, screenshot):
    statuses = [410]

    class Target(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["content-length"]))
            self.send_response(statuses.pop() if statuses else 204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Target) as target:
        threading.Thread(target=target.serve_forever, daemon=True).start()
        try:
            client.queue_put("orders", webhook={"url": f"http://127.0.0.1:{target.server_port}/"})
            client.subscribe("n > 0")
            client.publish([{"n": 1}])
            visit("Queues")
            expect(page.get_by_role("row", name="orders")).to_contain_text(re.compile("Suspended.*410"))
            page.get_by_role("button", name="orders").press("Enter")
            screenshot("queue-suspended")
            page.get_by_role("button", name="Resume").press("Enter")
            expect(page.get_by_text("1 queued, 1 acknowledged")).to_be_visible()
            expect(page.get_by_role("button", name="Resume")).to_have_count(0)
        finally:
            target.shutdown()


def test_the_tuners_controls_change_the_cluster(page, visit, client, expect, screenshot):
    client.subscribe("n = 1")
    visit("Tuner")
    expect(page.get_by_text("Adapting")).to_be_visible()
    for typed, message, stored in (("50", "to 50", 50), ("", "to its default", "auto")):
        page.locator("#bm_max").fill(typed)
        page.locator("#bm_max").press("Enter")
        expect(page.get_by_text(f"Set bm_max {message}")).to_be_visible()
        assert client.tune_show()["settings"]["bm_max"] == stored
    page.get_by_role("button", name="Rebuild now").click()
    expect(page.get_by_role("region", name="Decision log")).to_contain_text("1 subscription in")
    page.get_by_role("button", name="Freeze tables").click()
    expect(page.get_by_text("Frozen", exact=True)).to_be_visible()
    page.get_by_label("Replicas", exact=True).fill("100000")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("Too many workers")
    screenshot("error-resize")
    page.get_by_label("Replicas", exact=True).fill("2")
    page.keyboard.press("Enter")
    expect(page.get_by_role("img", name="Resized to 1 shard × 2 replicas")).to_be_visible()  # noqa: RUF001


@pytest.mark.quick
def test_a_tenant_sees_only_its_own_until_it_is_revoked(page, cluster, client, expect, screenshot):
    client.subscribe("n = 1", id="foreign")
    with cluster.client(tenant="acme") as acme:
        acme.subscribe("n = 1", id="own")
    page.goto(cluster.started["http"]["url"])
    page.get_by_label("Token").fill(client.account_add("ops", tenant="acme", roles=["operator"])["token"])
    page.keyboard.press("Enter")
    expect(page.get_by_role("region", name="Quotas")).to_contain_text("Unlimited")
    expect(page.get_by_role("link", name="Tuner")).to_have_count(0)
    screenshot("tenant")
    page.get_by_role("link", name="Try an event").click()
    page.get_by_label("Event", exact=True).fill('{"n": 1}')
    page.keyboard.press("Control+Enter")
    expect(page.locator("summary strong")).to_have_text(["own"])
    client.account_revoke("ops")
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    screenshot("sign-in")


def test_console_reports_a_lost_cluster_and_recovers(page, expect, screenshot):
    with Cluster(http=f"127.0.0.1:{free_ports(1)[0]}") as cluster:
        page.goto(new_login_link(cluster.data_dir, cluster.started["http"]["url"]))
        expect(page.get_by_text("Healthy")).to_be_visible()
        cluster.kill()
        expect(page.get_by_text("Disconnected.")).to_be_visible()
        screenshot("disconnected")
        with cluster.start().client() as client:
            client.publish([{"n": 0}] * 77)
        expect(page.get_by_text("77 in total")).to_be_visible()
        expect(page.get_by_text("Disconnected.")).to_be_hidden()
