"""A site with saved searches: requests write to SQL tables, and one relay tells the cluster."""

import json
import logging
import sqlite3
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from pubsub_cluster import CallerError, Client, Cluster, Condition, Engine, QueueItem, attr, point, search

RATES = ("instant", "daily")
TABLES = """
CREATE TABLE listings (
    id PRIMARY KEY, fields, was_live, version DEFAULT 1, relayed DEFAULT 0, refused DEFAULT 0
);
CREATE TABLE searches (user, name, form, version DEFAULT 1, relayed DEFAULT 0, UNIQUE (user, name));
CREATE TABLE leavers (user PRIMARY KEY, relayed DEFAULT 0);
CREATE INDEX changed_listings ON listings (id) WHERE relayed < version;
CREATE INDEX changed_searches ON searches (user) WHERE relayed < version;
"""
type Database = sqlite3.Connection
type Fields = dict[str, Any]


def rule_of(form: Fields) -> Condition:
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


def save_listing(db: Database, id: Any, fields: Fields) -> None:
    """Create or replace a listing."""
    with db:
        db.execute(
            """INSERT INTO listings (id, fields, was_live) VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE
            SET fields = excluded.fields, was_live = was_live OR excluded.was_live, version = version + 1""",
            (id, json.dumps(fields, allow_nan=False), fields["status"] == "live"),
        )


def save_search(db: Database, user: str, name: str, form: Fields) -> list[str]:
    """Create or edit a search, and return the warnings to show. An invalid form raises."""
    warnings = Engine().subscribe(rule_of(form)).warnings
    with db:
        db.execute(
            """INSERT INTO searches (user, name, form) VALUES (?, ?, ?) ON CONFLICT (user, name)
            DO UPDATE SET form = excluded.form, version = version + 1""",
            (user, name, json.dumps(form)),
        )
    return [one.message for one in warnings]


def leave(db: Database, user: str) -> None:
    """Close an account."""
    with db:
        db.execute("DELETE FROM searches WHERE user = ?", (user,))
        db.execute("INSERT INTO leavers (user) VALUES (?) ON CONFLICT DO NOTHING", (user,))


# ---- The relay and the mailer. After an error or a crash, run them again.


def launch(db: Database, client: Client) -> None:
    """Prepare an empty cluster. The stock is published before any search, so it is new to nobody."""
    client.queue_put("instant", key="listing", order_by="version", notify_new=True, digest_s=1)
    client.queue_put("daily", key="listing", order_by="version", notify_new=True, digest_at="08:00")
    while events := changed_listings(db):
        publish(db, client, events)


def relay(db: Database, client: Client) -> None:
    """Pass on all that has changed. A search arrives before the listings that were saved after it."""
    while True:
        events = changed_listings(db)
        relay_users(db, client)
        if not events:
            return
        publish(db, client, events)


def changed_listings(db: Database) -> list[Fields]:
    """Return the next batch. Drafts are left out, because a listing is new from its first event."""
    rows = db.execute("""SELECT id, fields, version FROM listings
        WHERE relayed < version AND refused < version AND was_live LIMIT 1000""")
    return [json.loads(fields) | {"listing": id, "version": version} for id, fields, version in rows]


def publish(db: Database, client: Client, events: list[Fields]) -> None:
    """Publish a batch. A refused listing is set aside until its next edit."""
    refused = client.publish(iter(events), strict=False).refused  # an iterator may have any size
    with db:
        for at, one in enumerate(events):
            if at in refused:
                logging.error("The listing %r is refused: %s", one["listing"], refused[at])
            column = "refused" if at in refused else "relayed"
            db.execute(f"UPDATE listings SET {column} = :version WHERE id = :listing", one)


def relay_users(db: Database, client: Client) -> None:
    """Subscribe the changed searches, and erase the leavers."""
    changed = "SELECT user, name, form, version FROM searches WHERE relayed < version"
    for user, name, form, version in db.execute(changed).fetchall():
        try:
            subscribe(client, user, name, json.loads(form))
        except CallerError as error:  # such as a quota. It is tried again, and must not hold up the others
            logging.error("The search %r of %r is refused: %s", name, user, error)
            continue
        with db:
            db.execute("UPDATE searches SET relayed = ? WHERE user = ? AND name = ?", (version, user, name))
    for (user,) in db.execute("SELECT user FROM leavers WHERE NOT relayed").fetchall():
        client.erase_owner(user)
        with db:
            db.execute("UPDATE leavers SET relayed = 1 WHERE user = ?", (user,))


def subscribe(client: Client, user: str, name: str, form: Fields) -> None:
    """One call creates a search, edits it, changes its rate, and pauses or resumes it."""
    rate, is_on = form.get("rate", "daily"), not form.get("paused")
    client.subscribe(rule_of(form), id=f"{user}/{name}", owner=user, queue=rate, enabled=is_on, replace=True)


def rewind(db: Database) -> None:
    """Run this before the relay on a cluster that starts from a full backup. Mails sent since then repeat."""
    with db:
        for table in "listings", "searches", "leavers":
            db.execute(f"UPDATE {table} SET relayed = 0")


def send_mails(client: Client, rate: str, send: Callable[[str, str, list[Fields]], None]) -> None:
    """Send what is due. If `send` raises, that user's mail comes again later."""

    def send_digest(user: str, items: list[QueueItem]) -> None:
        send(rate, user, [item.event for item in items])

    client.queue_consume(rate, send_digest, wait_s=0)


def main() -> None:
    """Play two days at once. A real site leaves out `injected_clock` and `at`."""

    def offer(id: str, price: int, **changes: Any) -> None:
        save_listing(db, id, bike | {"price": price} | changes)
        relay(db, client)  # a real site runs this every second, in one process

    def send(rate: str, user: str, listings: list[Fields]) -> None:  # or smtplib
        print(f"  {rate} to {user}:", ", ".join(f"{one['listing']} at {one['price']}" for one in listings))

    def end_day(day: int) -> None:
        print("Day", day)
        client.publish([], at=datetime.now(UTC) + timedelta(days=day))
        for rate in RATES:
            send_mails(client, rate, send)

    db = sqlite3.connect(":memory:")
    db.executescript(TABLES)
    bike = {"title": "Road racing bikes", "price": 500, "status": "live", "lat": 52.52, "lon": 13.40}
    area = {"type": "Polygon", "coordinates": [[[13.3, 52.5], [13.5, 52.5], [13.4, 52.6]]]}
    form = {"q": "road bike -kids", "price_max": "900", "area": area}
    save_listing(db, "old", bike)
    save_search(db, "ann", "bike", form)
    save_search(db, "eva", "bike", {"q": "bike"})
    with Cluster(injected_clock=True) as cluster, cluster.client() as client:
        client.publish([], at=datetime.now(UTC))
        launch(db, client)
        for id, price in ("old", 490), ("edited", 850), ("reduced", 1200), ("edited", 840), ("reduced", 880):
            offer(id, price)
        offer("far", 700, lon=13.7)
        offer("sold", 700)
        leave(db, "eva")
        offer("sold", 700, status="sold")
        end_day(1)

        save_search(db, "ann", "bike", form | {"price_max": "950", "rate": "instant"})
        offer("edited", 840, text="New photos.")
        offer("new", 920)
        end_day(2)


if __name__ == "__main__":
    main()
