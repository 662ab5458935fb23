"""The guides to saved searches, and the example site, send the mails that a table of told pairs would."""

import gzip
import json
import random
import re
import runpy
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from pubsub_cluster import Cluster, ExpressionError
from tests.docs.search_recipes import RECIPES
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain
from tests.support.shared_data import SHARED, needs_data

ROOT = Path(__file__).parents[2]
INSTANT_S = 1.1  # until an instant mail is due; a simulated cluster does not really wait
QUARTERS = SHARED / "data/places/quarters.json.gz"
site = SimpleNamespace(**runpy.run_path(str(ROOT / "examples/marketplace.py")))


def blocks_of(guide):
    return re.findall(r"```python\n(.*?)```", (ROOT / f"docs/guides/{guide}.md").read_text(), re.DOTALL)


@pytest.fixture
def db():
    with closing(sqlite3.connect(":memory:")) as db:
        yield db


def test_the_guide_mails_new_listings_once_across_a_change_of_rate(db, capsys, monkeypatch):
    def offer(id, listed):
        db.execute(
            "INSERT INTO listings VALUES (?, ?, 'live', 500, ?, 1, 0, 0)", (id, f"Road bike {id}", listed)
        )
        guide["relay"]()

    opening, *steps = blocks_of("saved-searches")
    monkeypatch.setattr("pubsub_cluster.Cluster", lambda: SimulatedCluster(has_tuner=False))
    exec(opening, {})
    db.row_factory, saved = sqlite3.Row, 1_750_000_000
    db.execute("CREATE TABLE listings (id, title, status, price, listed, version, relayed, refused)")
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        exec("".join(steps), guide := {"client": client, "db": db})
        guide["subscribe"]("ida", "all", {}, 0)
        guide["erase"]("ida")
        exec(RECIPES[-1], guide)
        guide["subscribe"]("eva", "all", {}, [(0, "daily"), (saved, "instant")])
        offer("old", saved - 1)
        offer("waiting", saved)
        guide["subscribe"]("ann", "bike", {"q": '"ROAD"'}, [(saved, "daily"), (saved + 60, "instant")])
        offer("new", saved + 60)
        guide["erase"]("eva")
        for _ in range(2):
            cluster.advance(86_400)
            guide["send_mails"]("instant")
            guide["send_mails"]("daily")
            db.execute("UPDATE listings SET version = version + 1")
            guide["relay"]()
    assert capsys.readouterr().out == "ann ['Road bike']\nann ['Road bike new']\nann ['Road bike waiting']\n"


@pytest.mark.parametrize("text_bytes", [2 << 20, 5 << 20])  # too long for a string, and for a batch
@pytest.mark.parametrize("is_guide", [True, False])
def test_a_relay_sets_a_refused_row_aside_until_its_next_edit(db, caplog, is_guide, text_bytes):
    def save(id, text):
        if not is_guide:
            return site.save_listing(db, 0, id, {"status": "live", "text": text})
        edit = "ON CONFLICT DO UPDATE SET text = excluded.text, version = version + 1"
        return db.execute(f"INSERT INTO listings VALUES (?, ?, 1, 0, 0) {edit}", (id, text))

    def relayed():
        guide["relay"]() if is_guide else site.relay(db, client)
        marked = [row[0] for row in db.execute("SELECT id FROM listings WHERE relayed = version ORDER BY id")]
        return [one.event["id"] for one in drain(client, "q")], marked

    db.row_factory = sqlite3.Row
    db.executescript(
        "CREATE TABLE listings (id PRIMARY KEY, text, version, relayed, refused)" if is_guide else site.TABLES
    )
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        [block] = (one for one in blocks_of("saved-searches") if "def relay" in one)
        exec(block, guide := {"client": client, "db": db})
        client.queue_put("q")
        client.subscribe("id > 0", owner="ann")
        for id, text in (1, ""), (2, "x" * text_bytes), (3, ""):
            save(id, text)
        assert relayed() == ([1, 3], [1, 3])
        assert relayed() == ([], [1, 3]) and caplog.text.count("The listing 2 is refused") == 1
        save(2, "")
        assert relayed() == ([2], [1, 2, 3])


def test_the_relay_of_price_cuts_sets_the_refused_row_aside(db):
    db.row_factory = sqlite3.Row
    db.execute("CREATE TABLE listings (id, text, cuts, version, relayed, refused)")
    rows = [(1, "", 2), (2, "x" * (2 << 20), 0), (3, "", 1), (4, "", 0)]
    db.executemany("INSERT INTO listings VALUES (?, ?, ?, 1, 0, 0)", rows)
    [relay] = (one for one in blocks_of("saved-searches") if "def relay" in one)
    [recipe] = (one for one in RECIPES if "def events_of" in one)
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        exec(
            recipe + relay.replace("map(dict, rows)", "events_of(rows)"),
            guide := {"client": client, "db": db},
        )
        client.subscribe("id > 0")
        guide["relay"]()
    assert [row["id"] for row in db.execute("SELECT id FROM listings WHERE refused")] == [2]


def test_the_recipes_hold_and_only_a_price_cut_is_mailed_again():
    def mailed(*rows):
        for price, cuts in rows:
            client.publish(
                recipes["events_of"]([{"id": 7, "price": price, "cuts": cuts, "version": next(versions)}])
            )
        cluster.advance(2)
        return [one.event["price"] for one in drain(client, "q")]

    exec("".join(RECIPES[:-1]), recipes := {})
    versions = iter(range(99))
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        client.queue_put("q", key=["id", "cuts"], notify_once=True, order_by="version", digest_s=1)
        client.subscribe("price < 100", owner="ann")
        assert mailed((90, 0), (80, 2)) == [80]
        assert mailed((85, 2)) == []
        assert mailed((70, 3)) == [70]
        assert mailed((60, 4), (None, 5)) == []


class ToldPairs:
    """What a site would write in SQL. Each user has one search."""

    FITS = """SELECT user, id, price, listed FROM offers JOIN forms USING (category)
        WHERE status = 'live' AND price <= price_max AND listed >= saved"""

    def __init__(self, db):
        self._db = db
        db.executescript(site.TABLES)
        db.executescript("""
            CREATE TABLE offers (id PRIMARY KEY, category, price, status, listed, is_changed);
            CREATE TABLE forms (user PRIMARY KEY, category, price_max, paused, saved);
            CREATE TABLE rates (user, since, rate, UNIQUE (user, since));
            CREATE TABLE waiting (user, id, rate);
            CREATE TABLE told (user, id, PRIMARY KEY (user, id));""")

    def save_listing(self, now, id, **fields):
        site.save_listing(self._db, now, id, fields)
        self._db.execute(
            """REPLACE INTO offers VALUES (:id, :category, :price, :status,
            coalesce((SELECT listed FROM offers WHERE id = :id), iif(:status = 'live', :now, NULL)), 1)""",
            fields | {"id": id, "now": now},
        )

    def save_search(self, now, user, category, price_max, rate, paused=False):
        form = {
            "categories": [category],
            "price_max": price_max,
            "instant": rate == "instant",
            "paused": paused,
        }
        site.save_search(self._db, now, user, "s", form)
        saved = self._db.execute("SELECT saved FROM forms WHERE user = ?", (user,)).fetchone()
        self._db.execute(
            "REPLACE INTO forms VALUES (?, ?, ?, ?, ?)",
            (user, category, price_max, paused, *(saved or [now])),
        )
        self._db.execute("INSERT INTO rates VALUES (?, ?, ?)", (user, now + 60 if saved else now, rate))

    def leave(self, user):
        site.leave(self._db, user)
        self._db.execute("DELETE FROM forms WHERE user = ?", (user,))

    def relay(self, client):
        site.relay(self._db, client)
        self._db.executescript(f"""
            DELETE FROM waiting WHERE id IN (SELECT id FROM offers WHERE is_changed);
            INSERT INTO waiting SELECT user, id,
                (SELECT rate FROM rates WHERE user = f.user AND since <= listed ORDER BY since DESC)
            FROM ({self.FITS} AND is_changed AND NOT paused) f
            WHERE NOT EXISTS (SELECT * FROM told WHERE user = f.user AND id = f.id);
            UPDATE offers SET is_changed = 0;""")
        return self.check_mails(client, "instant")

    def check_mails(self, client, rate):
        sent = []
        time.sleep(INSTANT_S)
        site.send_mails(
            client, rate, lambda _, user, own: sent.extend((user, one["id"], one["price"]) for one in own)
        )
        fitting = f"{self.FITS} AND NOT paused"
        due = f"SELECT user, id, price FROM waiting JOIN ({fitting}) USING (user, id) WHERE rate = ?"
        assert sorted(sent) == sorted(self._db.execute(due, (rate,)))
        self._db.executemany("INSERT INTO told VALUES (?, ?)", [one[:2] for one in sent])
        self._db.execute("DELETE FROM waiting WHERE rate = ?", (rate,))
        return len(sent)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_the_site_equals_a_table_of_told_pairs_with_edits_outages_and_leavers(db, seed):
    draw, both, users, count = random.Random(seed), ToldPairs(db), ["a", "b", "c"], 0
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        site.create_queues(client, digest_s=1e-6)
        for step in range(200):
            now, choice = 30 * step, draw.random()
            if choice < 0.75:
                fields = {"price": draw.randrange(9), "status": draw.choice(["live", "live", "sold"])}
                both.save_listing(now, step // 10 + draw.randrange(5), category="c", **fields)
            elif choice < 0.97:
                form = "c", draw.randrange(1, 9), draw.choice(site.RATES), draw.random() < 0.15
                both.save_search(now, draw.choice(users), *form)
            elif choice < 0.98:
                both.leave(users.pop(0))
                users.append(f"u{step}")
            else:  # the relay has died before it could note what it had published
                count += both.relay(client)
                db.executescript("UPDATE listings SET relayed = 0; UPDATE offers SET is_changed = 1")
                cluster.stop()
                cluster.start()
            if step % 50 < 40:
                count += both.relay(client)
                count += both.check_mails(client, "daily") if step % 12 == 0 else 0
    assert count > 20


def test_an_invalid_form_is_not_saved(db):
    db.executescript(site.TABLES)
    with pytest.raises(ExpressionError, match="too few distinct"):
        site.save_search(db, 0, "ann", "s", {"area": {"type": "Polygon", "coordinates": [[[0, 0], [1, 1]]]}})
    assert not db.execute("SELECT * FROM searches").fetchall()


def test_a_refused_search_holds_up_nobody_else(db, caplog):
    both = ToldPairs(db)
    site.save_search(db, 0, "ann", "x" * 2_000, {})
    both.save_search(0, "bob", "c", 0, "instant")
    for price in 0, 1:
        both.save_listing(1, price, category="c", price=price, status="live")
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        site.create_queues(client, digest_s=1)
        assert both.relay(client) == 1 and "is refused" in caplog.text


@pytest.mark.slow
@pytest.mark.cluster
@needs_data(QUARTERS)
def test_a_year_of_real_edits_equals_a_table_of_told_pairs(db):
    def save(now, n):
        category, price, _ = forms[n]
        both.save_search(now, f"u{n}", category, price * draw.uniform(0.8, 1.3), draw.choice(site.RATES))

    quarters = [
        {id: (f"{district}/{category}", price, title) for id, district, category, price, title in rows}
        for rows in json.loads(gzip.decompress(QUARTERS.read_bytes()))
    ]
    draw, both, before, count = random.Random(1), ToldPairs(db), {}, 0
    forms = draw.choices([one for one in quarters[0].values() if one[1]], k=1_000)
    with Cluster() as cluster, cluster.client() as client:
        site.create_queues(client, digest_s=1e-6)
        for at, listings in enumerate(quarters):
            for id, (category, price, _) in (before | listings).items():
                if listings.get(id) != before.get(id):
                    status = "live" if id in listings else "gone"
                    both.save_listing(1_000 * at, id, category=category, price=price, status=status)
            count += both.relay(client)
            for n in draw.sample(range(len(forms)), 300 if at else len(forms)):
                save(1_000 * at + 1, n)
            count += both.relay(client) + both.check_mails(client, "daily")
            before = listings
    assert count > 30_000


def test_the_site_loses_no_search_listing_or_erasure_in_a_move_to_a_backup(db, tmp_data_dir):
    def save(now, user, listing):
        site.save_search(db, now, user, "bike", {"q": "bike", "instant": True})
        site.save_listing(db, now, listing, {"title": "bike", "status": "live"})
        site.relay(db, client)

    db.executescript(site.TABLES)
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        site.create_queues(client, digest_s=1)
        save(1, "ann", "mailed")
        cluster.advance(2)
        assert len(drain(client, "instant")) == 1
        save(2, "eva", "waiting")
        began = time.time()
        client.backup(tmp_data_dir / "full", full=True)
        site.leave(db, "eva")
        save(3, "bob", "later")
    with SimulatedCluster(tmp_data_dir / "full", has_tuner=False) as cluster, cluster.client() as client:
        site.rewind(db, began)
        site.relay(db, client)
        client.queue_resume_all()
        cluster.advance(2)
        told = sorted((one.owner, one.event["id"]) for one in drain(client, "instant"))
    assert told == [("instant/ann", "later"), ("instant/ann", "waiting"), ("instant/bob", "later")]


@pytest.fixture
def shop():
    """The example's queues, and a function that returns the mails after a day."""

    def mails(rate, send=lambda user: None):
        sent = []
        cluster.advance(86_400)
        site.send_mails(client, rate, lambda _, user, own: send(user) or sent.append((user, len(own))))
        return sorted(sent)

    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        site.create_queues(client, digest_at="08:00")
        yield client, mails


def bike(id, version=1, status="live"):
    return {"id": id, "version": version, "status": status, "title": f"bike b{id}", "listed": 1}


def test_one_bad_address_holds_up_no_other_mail(shop):
    def send(user):
        if user == "1":
            raise OSError("550 no such mailbox")

    client, mails = shop
    for user in "0123":
        site.subscribe(client, user, "s", {"q": "bike"}, [(0, "daily")])
    client.publish(bike(1))
    assert mails("daily", send) == [("0", 1), ("2", 1), ("3", 1)]
    assert mails("daily") == [("1", 1)]


@pytest.mark.parametrize("rate", site.RATES)
def test_a_waiting_mail_has_no_sold_listing_and_no_removed_or_paused_search(shop, rate):
    client, mails = shop
    for n, user in enumerate(["sold", "removed", "paused", "resumed", "plain"]):
        site.subscribe(client, user, "s", {"q": f"b{n}"}, [(0, rate)])
        client.publish(bike(n))
    client.publish(bike(0, version=2, status="sold"))
    client.unsubscribe("removed/s/0")
    for user, n, paused in ("paused", 2, True), ("resumed", 3, True), ("resumed", 3, False):
        site.subscribe(client, user, "s", {"q": f"b{n}", "paused": paused}, [(0, rate)])
    assert mails(rate) == [("plain", 1), ("resumed", 1)]


def test_a_repeat_after_an_edit_has_the_same_search_and_key(shop):
    client, _ = shop
    site.subscribe(client, "ann", "s", {"q": "bike"}, [(0, "instant")])
    client.publish(bike(1))
    [first] = client.queue_receive("instant", wait_s=2, lease_s=1)
    time.sleep(2 * INSTANT_S)
    client.publish(bike(1, version=2))
    [second] = client.queue_receive("instant", wait_s=2)
    assert (second.ids, second.event["id"]) == (first.ids, 1) and second.batch_id != first.batch_id
