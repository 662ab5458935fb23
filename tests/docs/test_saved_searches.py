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


class Guide:
    """The guide's site, launched on a cluster with the stock that `db` has."""

    def __init__(self, db, cluster):
        self.db, self.cluster, self.sent = db, cluster, []
        _, *self.steps, self._send, recovery = blocks_of("saved-searches")
        self.names = {"client": cluster.client(), "db": db, "send_mail": self._note}
        exec(recovery, self.names)

    def _note(self, user, items):
        self.sent += [(user, item.event["listing"]) for item in items]

    def run(self, steps):
        exec("".join(self.steps[steps]), self.names)

    def offer(self, id, price=500):
        self.db.execute(
            """INSERT INTO listings VALUES (?, 'Road bike', 'live', ?, 1, 0, 0)
            ON CONFLICT DO UPDATE SET price = excluded.price, version = version + 1""",
            (id, price),
        )

    def mails(self, after_s=86_400):
        self.names["relay"]()
        self.cluster.advance(after_s)
        self.sent = []
        exec(self._send, self.names)
        return sorted(self.sent)


@pytest.fixture
def guide(db):
    db.row_factory = sqlite3.Row
    db.execute("CREATE TABLE listings (id PRIMARY KEY, title, status, price, version, relayed, refused)")
    with SimulatedCluster(has_tuner=False) as cluster:
        guide = Guide(db, cluster)
        guide.offer("stock")
        guide.run(slice(None))
        yield guide


def test_the_guides_first_program_prints_what_it_says(capsys, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.Cluster", lambda: SimulatedCluster(has_tuner=False))
    exec(blocks_of("saved-searches")[0], {})
    assert capsys.readouterr().out == "ann ['Road bike']\n"


def test_a_launch_mails_no_stock_even_after_an_edit(guide):
    assert guide.mails() == []
    guide.offer("stock", 400)
    guide.offer("new")
    assert guide.mails() == [("ann", "new")]


def test_the_guide_mails_new_listings_once_across_a_change_of_rate(guide):
    guide.offer("waiting")
    guide.names["relay"]()
    guide.names["subscribe"]("search-1", "ann", {"q": '"ROAD"'}, "instant")
    guide.offer("new")
    assert guide.mails() == [("ann", "new"), ("ann", "waiting")]
    guide.db.execute("UPDATE listings SET version = version + 1")
    assert guide.mails() == []


def test_after_a_restore_the_stock_is_published_and_its_mail_discarded(guide, tmp_data_dir):
    guide.offer("mailed")
    assert guide.mails() == [("ann", "mailed")]
    guide.names["client"].backup(tmp_data_dir / "rules.packed", full=False)
    with SimulatedCluster(has_tuner=False) as cluster:
        cluster.client().restore(tmp_data_dir / "rules.packed")
        restored = Guide(guide.db, cluster)
        restored.run(slice(1, -1))  # only the functions
        restored.names["republish"]()
        assert restored.mails() == []
        for id in "stock", "mailed", "new":
            restored.offer(id, 400)
        assert restored.mails() == [("ann", "new")]


def test_a_search_for_a_lower_price_mails_only_the_cuts(guide):
    client, versions = guide.names["client"], iter(range(2, 99))

    def mailed(price):
        row = {"listing": "stock", "title": "Road bike", "status": "live", "version": next(versions)}
        client.publish(row | {"price": price})
        return len(guide.mails())

    client.queue_put("daily", watch="price")
    for one in list(client.subscriptions()):
        client.unsubscribe(one.id)
    client.subscribe("price < previous.price", owner="ann", queue="daily")
    assert [mailed(price) for price in (500, 450, 450, 480, 400)] == [0, 1, 0, 0, 1]


@pytest.mark.parametrize("text_bytes", [2 << 20, 5 << 20])  # too long for a string, and for a batch
@pytest.mark.parametrize("is_guide", [True, False])
def test_a_relay_sets_a_refused_row_aside_until_its_next_edit(db, caplog, is_guide, text_bytes):
    def save(id, text):
        if not is_guide:
            return site.save_listing(db, id, {"status": "live", "text": text})
        edit = "ON CONFLICT DO UPDATE SET text = excluded.text, version = version + 1"
        return db.execute(f"INSERT INTO listings VALUES (?, ?, 1, 0, 0) {edit}", (id, text))

    def relayed():
        guide["relay"]() if is_guide else site.relay(db, client)
        marked = [row[0] for row in db.execute("SELECT id FROM listings WHERE relayed = version ORDER BY id")]
        return [one.event["listing"] for one in drain(client, "q")], marked

    db.row_factory = sqlite3.Row
    db.executescript(
        "CREATE TABLE listings (id PRIMARY KEY, text, version, relayed, refused)" if is_guide else site.TABLES
    )
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        [block] = (one for one in blocks_of("saved-searches") if "def relay" in one)
        exec(block, guide := {"client": client, "db": db})
        client.queue_put("q")
        client.subscribe("listing > 0", owner="ann")
        for id, text in (1, ""), (2, "x" * text_bytes), (3, ""):
            save(id, text)
        assert relayed() == ([1, 3], [1, 3])
        assert relayed() == ([], [1, 3]) and caplog.text.count("The listing 2 is refused") == 1
        save(2, "")
        assert relayed() == ([2], [1, 2, 3])


def launch(db, client):
    """Launch the example, with daily mails that are due whenever they are asked for."""
    site.launch(db, client)
    client.queue_put("daily", digest_at=None, digest_s=1e-6)


class ToldPairs:
    """What a site would write in SQL. Each user has one search, and `now` counts the relay's runs."""

    FITS = """SELECT user, id, price, rate, listed >= since AS is_new FROM offers JOIN forms USING (category)
        WHERE status = 'live' AND price <= price_max"""

    def __init__(self, db):
        self._db, self._now, self._forms = db, 0, {}
        db.executescript(site.TABLES)
        db.executescript("""
            CREATE TABLE offers (id PRIMARY KEY, category, price, status, listed, is_changed);
            CREATE TABLE forms (user PRIMARY KEY, category, price_max, rate, paused, since);
            CREATE TABLE waiting (user, id, rate, PRIMARY KEY (user, id));
            CREATE TABLE told (user, id, PRIMARY KEY (user, id));""")

    def save_listing(self, id, **fields):
        site.save_listing(self._db, id, fields)
        self._db.execute(
            """REPLACE INTO offers VALUES (:id, :category, :price, :status,
            coalesce((SELECT listed FROM offers WHERE id = :id), iif(:status = 'live', :now, NULL)), 1)""",
            fields | {"id": id, "now": self._now},
        )

    def save_search(self, user, category, price_max, rate, paused=False):
        form = {"categories": [category], "price_max": price_max, "rate": rate, "paused": paused}
        site.save_search(self._db, user, "s", form)
        self._forms[user] = user, category, price_max, rate, paused, self._now

    def leave(self, user):
        site.leave(self._db, user)
        self._forms.pop(user, None)
        self._db.execute("DELETE FROM forms WHERE user = ?", (user,))

    def relay(self, client):
        site.relay(self._db, client)
        self._db.executemany(
            """INSERT INTO forms VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET
            since = iif(paused OR price_max != excluded.price_max, excluded.since, since),
            price_max = excluded.price_max, rate = excluded.rate, paused = excluded.paused""",
            self._forms.values(),
        )
        self._db.executescript(f"""
            DELETE FROM waiting WHERE id IN (SELECT id FROM offers WHERE is_changed)
                AND (user, id) NOT IN (SELECT user, id FROM ({self.FITS} AND is_changed));
            INSERT OR IGNORE INTO waiting
            SELECT user, id, rate FROM ({self.FITS} AND is_changed AND NOT paused) f
            WHERE is_new AND NOT EXISTS (SELECT * FROM told WHERE user = f.user AND id = f.id);
            UPDATE offers SET is_changed = 0;""")
        self._now, self._forms = self._now + 1, {}
        return self.check_mails(client, "instant")

    def check_mails(self, client, rate):
        def send(_, user, listings):
            sent.extend((user, one["listing"], one["price"]) for one in listings)

        sent = []
        time.sleep(INSTANT_S)
        site.send_mails(client, rate, send)
        fitting = f"{self.FITS} AND NOT paused"
        due = f"SELECT user, id, price FROM waiting w JOIN ({fitting}) USING (user, id) WHERE w.rate = ?"
        assert sorted(sent) == sorted(self._db.execute(due, (rate,)))
        self._db.executemany("INSERT INTO told VALUES (?, ?)", [one[:2] for one in sent])
        self._db.execute("DELETE FROM waiting WHERE rate = ?", (rate,))
        return len(sent)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_the_site_equals_a_table_of_told_pairs_with_edits_outages_and_leavers(db, seed):
    draw, both, users, count = random.Random(seed), ToldPairs(db), ["a", "b", "c"], 0
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        launch(db, client)
        for step in range(200):
            choice = draw.random()
            if choice < 0.75:
                fields = {"price": draw.randrange(9), "status": draw.choice(["live", "live", "sold"])}
                both.save_listing(step // 10 + draw.randrange(5), category="c", **fields)
            elif choice < 0.97:
                form = "c", draw.randrange(1, 9), draw.choice(site.RATES), draw.random() < 0.15
                both.save_search(draw.choice(users), *form)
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
        site.save_search(db, "ann", "s", {"area": {"type": "Polygon", "coordinates": [[[0, 0], [1, 1]]]}})
    assert not db.execute("SELECT * FROM searches").fetchall()


def test_a_refused_search_holds_up_nobody_else(db, caplog):
    both = ToldPairs(db)
    site.save_search(db, "ann", "x" * 2_000, {})
    both.save_search("bob", "c", 0, "instant")
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        launch(db, client)
        for price in 0, 1:
            both.save_listing(price, category="c", price=price, status="live")
        assert both.relay(client) == 1 and "is refused" in caplog.text


@pytest.mark.slow
@pytest.mark.cluster
@needs_data(QUARTERS)
def test_a_year_of_real_edits_equals_a_table_of_told_pairs(db):
    def save(n):
        category, price, _ = forms[n]
        both.save_search(f"u{n}", category, price * draw.uniform(0.8, 1.3), draw.choice(site.RATES))

    quarters = [
        {id: (f"{district}/{category}", price, title) for id, district, category, price, title in rows}
        for rows in json.loads(gzip.decompress(QUARTERS.read_bytes()))
    ]
    draw, both, before, count = random.Random(1), ToldPairs(db), {}, 0
    forms = draw.choices([one for one in quarters[0].values() if one[1]], k=1_000)
    with Cluster() as cluster, cluster.client() as client:
        launch(db, client)
        for at, listings in enumerate(quarters):
            for id, (category, price, _) in (before | listings).items():
                if listings.get(id) != before.get(id):
                    status = "live" if id in listings else "gone"
                    both.save_listing(id, category=category, price=price, status=status)
            count += both.relay(client)
            for n in draw.sample(range(len(forms)), 300 if at else len(forms)):
                save(n)
            count += both.relay(client) + both.check_mails(client, "daily")
            before = listings
    assert count > 30_000


def test_the_site_loses_no_search_listing_or_erasure_in_a_move_to_a_backup(db, tmp_data_dir):
    def save(user, listing):
        site.save_search(db, user, "bike", {"q": "bike", "rate": "instant"})
        site.save_listing(db, listing, {"title": "bike", "status": "live"})
        site.relay(db, client)

    db.executescript(site.TABLES)
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        launch(db, client)
        save("ann", "mailed")
        cluster.advance(2)
        assert len(drain(client, "instant")) == 1
        save("eva", "waiting")
        client.backup(tmp_data_dir / "full", full=True)
        site.leave(db, "eva")
        save("bob", "later")
    with SimulatedCluster(tmp_data_dir / "full", has_tuner=False) as cluster, cluster.client() as client:
        site.rewind(db)
        site.relay(db, client)
        client.queue_resume_all()
        cluster.advance(2)
        told = sorted((one.owner, one.event["listing"]) for one in drain(client, "instant"))
    assert told == [("ann", "later"), ("ann", "waiting"), ("bob", "later")]


@pytest.fixture
def shop(db):
    """The example's queues, and a function that returns the mails after a day."""

    def mails(rate, send=lambda user: None):
        sent = []
        cluster.advance(86_400)
        site.send_mails(client, rate, lambda _, user, own: send(user) or sent.append((user, len(own))))
        return sorted(sent)

    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        db.executescript(site.TABLES)
        site.launch(db, client)
        yield client, mails


def bike(id, version=1, status="live"):
    return {"listing": id, "version": version, "status": status, "title": f"bike b{id}"}


def test_one_bad_address_holds_up_no_other_mail(shop):
    def send(user):
        if user == "1":
            raise OSError("550 no such mailbox")

    client, mails = shop
    for user in "0123":
        site.subscribe(client, user, "s", {"q": "bike"})
    client.publish(bike(1))
    assert mails("daily", send) == [("0", 1), ("2", 1), ("3", 1)]
    assert mails("daily") == [("1", 1)]


@pytest.mark.parametrize("rate", site.RATES)
def test_a_waiting_mail_has_no_sold_listing_and_no_removed_or_paused_search(shop, rate):
    client, mails = shop
    for n, user in enumerate(["sold", "removed", "paused", "resumed", "plain"]):
        site.subscribe(client, user, "s", {"q": f"b{n}", "rate": rate})
        client.publish(bike(n))
    client.publish(bike(0, version=2, status="sold"))
    client.unsubscribe("removed/s")
    for user, n, paused in ("paused", 2, True), ("resumed", 3, True), ("resumed", 3, False):
        site.subscribe(client, user, "s", {"q": f"b{n}", "paused": paused, "rate": rate})
    assert mails(rate) == [("plain", 1), ("resumed", 1)]


def test_a_repeat_after_an_edit_has_the_same_search_and_key(shop):
    client, _ = shop
    site.subscribe(client, "ann", "s", {"q": "bike", "rate": "instant"})
    client.publish(bike(1))
    [first] = client.queue_receive("instant", wait_s=2, lease_s=1)
    time.sleep(2 * INSTANT_S)
    client.publish(bike(1, version=2))
    [second] = client.queue_receive("instant", wait_s=2)
    assert (second.ids, second.event["listing"]) == (first.ids, 1) and second.batch_id != first.batch_id
