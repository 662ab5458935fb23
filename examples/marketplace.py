"""Saved searches for a marketplace: from a search form to a mail that has no repeats and nothing stale."""

from typing import Any

from pubsub_cluster import Client, Cluster, attr, point, search
from pubsub_cluster.client import QueueItem


def save_search(client: Client, user: str, name: str, form: dict[str, Any]) -> None:
    """Create or replace a user's search. Blank fields restrict nothing."""
    rule = search(
        form.get("q", ""), fields=["title", "text"], stemmed="english", syntax="full", exact_quotes=True
    )
    rule &= attr("status") == "live"
    if form.get("price_max"):
        rule &= attr("price") <= float(form["price_max"])
    if form.get("categories"):
        rule &= attr("category").is_in(form["categories"])
    if form.get("km"):
        centre = {"lat": float(form["lat"]), "lon": float(form["lon"])}
        rule &= point("lat", "lon").within(meters=float(form["km"]) * 1000, **centre)
    client.subscribe(rule, id=f"{user}/{name}", owner=user, metadata={"name": name}, replace=True)


def describe(item: QueueItem) -> str:
    """Return a listing's entry in a mail, with the names of the user's searches that found it."""
    searches = " and ".join(one["name"] for one in item.metadata or [])
    return f"{item.event['id']} at {item.event['price']} ({searches})"


def send_mails(client: Client) -> None:
    """Send the digests that are due. One that is not acknowledged comes again; any process may run this."""
    while received := client.queue_receive("daily", wait_s=3):
        for user, items in received.by_owner().items():
            print(f"  to {user}:", ", ".join(map(describe, items)))  # or smtplib
            client.queue_ack("daily", items)


def listing(id: str, price: int, **changes: str) -> dict[str, Any]:
    """Return a listing, as the site publishes it whenever it is saved."""
    words = {"title": "Road racing bikes for sale", "text": "Light carbon frame."}
    facts = {"category": "bikes", "status": "live", "lat": 52.52, "lon": 13.40}
    return {"id": id, "price": price, **words, **facts, **changes}


def main() -> None:
    """Play two days."""
    with Cluster() as cluster, cluster.client() as client:
        # A real site has digest_at="08:00" and time_zone="Europe/Berlin" in place of digest_s.
        client.queue_put("daily", key="id", digest_s=2, include=["metadata"])
        form = {"q": 'road bike -kids "carbon frame"', "price_max": "900", "categories": ["bikes", "parts"]}
        save_search(client, "ann", "bike", form | {"km": "25", "lat": "52.5", "lon": "13.4"})
        save_search(client, "ann", "bargain", {"q": "racing", "price_max": "860"})
        save_search(client, "max", "child", {"q": "kids bike"})
        save_search(client, "bob", "odd", {"q": 'bike - ... " OR TRUE', "price_max": "1"})  # only text
        save_search(client, "eva", "bike", {"q": "bike"})

        print("Day 1")
        client.publish([listing("edited", 850), listing("reduced", 1200), listing("sold", 700)])
        client.publish([listing("typo", 90), listing("small", 100, title="Kid's road bike")])
        client.publish([listing("edited", 840), listing("reduced", 880), listing("typo", 9000)])
        client.publish(listing("sold", 700, status="sold"))
        client.erase_owner("eva")  # she closes her account
        send_mails(client)

        print("Day 2")
        client.publish(listing("edited", 840, text="Light carbon frame. New photos."))
        send_mails(client)


if __name__ == "__main__":
    main()
