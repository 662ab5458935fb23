"""A site with saved searches: requests write to SQL tables, and one relay tells the cluster."""

import json
import logging
import math
import sqlite3
import time
from collections.abc import Callable
from typing import Any

from pubsub_cluster import CallerError, Client, Cluster, Engine, attr, point, search

RATES = ("instant", "daily")
TABLES = """
CREATE TABLE listings (
    id PRIMARY KEY, fields, listed, version DEFAULT 1, relayed DEFAULT 0, relayed_at, refused DEFAULT 0
);
CREATE TABLE searches (user, name, form, rates, version DEFAULT 1, relayed DEFAULT 0, UNIQUE (user, name));
CREATE TABLE leavers (user PRIMARY KEY, relayed DEFAULT 0);
CREATE INDEX changed_listings ON listings (id) WHERE relayed < version;
CREATE INDEX changed_searches ON searches (user) WHERE relayed < version;
"""
NOTHING = attr("listed") < 0  # the rule of a paused search: `enabled=False` alone would keep its waiting mail
Database = sqlite3.Connection
Fields = dict[str, Any]


def rule_of(form: Fields) -> Any:
    """Return the rule of a search form. Blank fields restrict nothing."""
    rule = search(form.get("q", ""), fields=["title", "text"], stemmed="english") & (attr("status") == "live")
    if form.get("price_max") not in (None, ""):
        rule &= attr("price") <= float(form["price_max"])
    if form.get("categories"):
        rule &= attr("category").is_in(form["categories"])
    if form.get("area"):
        rule &= point("lat", "lon").inside(form["area"])
    return rule


# ---- Web requests. They need no cluster. A user's id has no slash, and is never used again.


def save_listing(db: Database, now: float, id: Any, fields: Fields) -> None:
    """Create or replace a listing. It counts as listed from when it first goes live."""
    with db:
        db.execute(
            """INSERT INTO listings (id, fields, listed) VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE
            SET fields = excluded.fields, listed = coalesce(listed, excluded.listed),
                version = version + 1""",
            (id, json.dumps(fields, allow_nan=False), now if fields["status"] == "live" else None),
        )


def save_search(db: Database, now: float, user: str, name: str, form: Fields) -> list[str]:
    """Create or edit a search, and return the warnings to show. An invalid form raises."""
    warnings = Engine().subscribe(rule_of(form)).warnings
    rate = "instant" if form.get("instant") else "daily"
    with db:
        [(stored,)] = db.execute(
            """INSERT INTO searches (user, name, form, rates) VALUES (?, ?, ?, ?) ON CONFLICT (user, name)
            DO UPDATE SET form = excluded.form, version = version + 1 RETURNING rates""",
            (user, name, json.dumps(form), json.dumps([(now, rate)])),
        )
        if json.loads(stored)[-1][1] != rate:
            rates = json.dumps([*json.loads(stored), (now + 60, rate)])  # no such listing is relayed yet
            db.execute("UPDATE searches SET rates = ? WHERE user = ? AND name = ?", (rates, user, name))
    return [one.message for one in warnings]


def leave(db: Database, user: str) -> None:
    """Close an account."""
    with db:
        db.execute("DELETE FROM searches WHERE user = ?", (user,))
        db.execute("INSERT INTO leavers (user) VALUES (?) ON CONFLICT DO NOTHING", (user,))


# ---- The relay and the mailer. After an error or a crash, run them again.


def create_queues(client: Client, **daily: Any) -> None:
    """`daily` says when a digest is due. A listing is remembered for 30 days after its last edit."""
    once: Fields = {"key": "id", "notify_once": True, "order_by": "version"}
    client.queue_put("instant", owner_prefix="instant/", **once, digest_s=1)  # only a digest drops sold ones
    client.queue_put("daily", owner_prefix="daily/", **once, **daily)


def relay(db: Database, client: Client) -> None:
    """Pass on all that has changed. A search arrives before the listings that were saved after it."""
    while True:
        changed = """SELECT id, fields, listed, version FROM listings
            WHERE relayed < version AND refused < version LIMIT 1000"""
        events = [
            json.loads(fields) | {"id": id, "listed": listed, "version": version}
            for id, fields, listed, version in db.execute(changed)
        ]
        relay_users(db, client)
        if not events:
            return
        refused = client.publish(iter(events), strict=False).refused  # an iterator may have any size
        with db:
            for at, one in enumerate(events):
                if at in refused:  # it is set aside until its next edit
                    logging.error("The listing %r is refused: %s", one["id"], refused[at])
                    db.execute("UPDATE listings SET refused = :version WHERE id = :id", one)
                else:
                    mark = one["version"], time.time(), one["id"]
                    db.execute("UPDATE listings SET relayed = ?, relayed_at = ? WHERE id = ?", mark)


def relay_users(db: Database, client: Client) -> None:
    """Subscribe the changed searches, and erase the leavers."""
    changed = "SELECT user, name, form, rates, version FROM searches WHERE relayed < version"
    for user, name, form, rates, version in db.execute(changed).fetchall():
        try:
            subscribe(client, user, name, json.loads(form), json.loads(rates))
        except CallerError as error:  # such as a quota. It is tried again, and must not hold up the others
            logging.error("The search %r of %r is refused: %s", name, user, error)
            continue
        with db:
            db.execute("UPDATE searches SET relayed = ? WHERE user = ? AND name = ?", (version, user, name))
    for (user,) in db.execute("SELECT user FROM leavers WHERE NOT relayed").fetchall():
        for rate in RATES:
            client.erase_owner(f"{rate}/{user}")
        with db:
            db.execute("UPDATE leavers SET relayed = 1 WHERE user = ?", (user,))


def subscribe(client: Client, user: str, name: str, form: Fields, rates: list[tuple[float, str]]) -> None:
    """Each rate keeps the listings of its time, so a change of rate neither loses nor repeats a mail."""
    ends, is_on = [since for since, _ in rates[1:]] + [math.inf], not form.get("paused")
    for n, (since, rate) in enumerate(rates):
        rule = rule_of(form) & attr("listed").between(since, ends[n], hi_open=True) if is_on else NOTHING
        client.subscribe(rule, id=f"{user}/{name}/{n}", owner=f"{rate}/{user}", enabled=is_on, replace=True)


def rewind(db: Database, backup_began: float) -> None:
    """Run this before the relay on a cluster that starts from a backup. Mails sent since then repeat."""
    with db:
        db.execute("UPDATE listings SET relayed = 0 WHERE relayed_at >= ?", (backup_began,))
        db.execute("UPDATE searches SET relayed = 0")
        db.execute("UPDATE leavers SET relayed = 0")


def send_mails(
    client: Client, rate: str, send: Callable[[str, str, list[Any]], None], wait_s: float = 0
) -> None:
    """Send what is due. If `send` raises, that user's mail comes again later."""

    def send_digest(owner: str, items: list[Any]) -> None:
        send(rate, owner.removeprefix(f"{rate}/"), [item.event for item in items])

    client.queue_consume(rate, send_digest, wait_s=wait_s)


def main() -> None:
    """Play two days."""

    def offer(now: float, id: str, price: int, **changes: Any) -> None:
        bike = {"title": "Road racing bikes", "price": price, "status": "live", "lat": 52.52, "lon": 13.40}
        save_listing(db, now, id, bike | changes)
        relay(db, client)  # a real site runs this every second, in one process

    def send(rate: str, user: str, listings: list[Fields]) -> None:  # or smtplib
        print(f"  {rate} to {user}:", ", ".join(f"{one['id']} at {one['price']}" for one in listings))

    db = sqlite3.connect(":memory:")
    db.executescript(TABLES)
    area = {"type": "Polygon", "coordinates": [[[13.3, 52.5], [13.5, 52.5], [13.4, 52.6]]]}
    form = {"q": "road bike -kids", "price_max": "900", "area": area}
    with Cluster() as cluster, cluster.client() as client:
        create_queues(client, digest_s=1)  # a real site has digest_at="08:00", time_zone="Europe/Berlin"
        print("Day 1")
        offer(0, "old", 500)
        save_search(db, 1, "ann", "bike", form)
        save_search(db, 1, "eva", "bike", {"q": "bike"})
        for id, price in ("old", 490), ("edited", 850), ("reduced", 1200), ("edited", 840), ("reduced", 880):
            offer(2, id, price)
        offer(3, "far", 700, lon=13.7)
        offer(3, "sold", 700)
        leave(db, "eva")
        offer(4, "sold", 700, status="sold")
        send_mails(client, "daily", send, wait_s=2)

        print("Day 2")
        save_search(db, 86_400, "ann", "bike", form | {"price_max": "950", "instant": True})
        offer(90_000, "edited", 840, text="New photos.")
        offer(90_000, "new", 920)
        send_mails(client, "instant", send, wait_s=2)
        send_mails(client, "daily", send, wait_s=2)


if __name__ == "__main__":
    main()
