"""A saved-search site: each user is an owner, and gets one mail per interval with all new listings.

The queue collects, orders, stores and retries. Run `send_digests` in as many processes as you like.
"""

from email.message import EmailMessage

from pubsub_cluster import Client, Cluster
from pubsub_cluster.client import QueueItem

DIGEST_S = 1.0  # a real site would use an hour or a day
SEARCHES = [
    ("ann@example.com", "Cheap in Berlin", "city = 'Berlin' AND price < 1000"),
    ("ann@example.com", "With a balcony", "title CONTAINS WORDS 'balcony' IGNORE CASE"),
    ("bob@example.com", "Family homes", "rooms >= 4"),
    ("eva@example.com", "Anything in Rome", "city = 'Rome'"),
]
LISTINGS = [
    {"title": "Studio with balcony", "city": "Berlin", "rooms": 1, "price": 780},
    {"title": "House by the lake", "city": "Potsdam", "rooms": 5, "price": 2400},
    {"title": "Quiet attic", "city": "Berlin", "rooms": 2, "price": 950},
    {"title": "Loft", "city": "Hamburg", "rooms": 2, "price": 1600},
    {"title": "Old flat with balcony", "city": "Leipzig", "rooms": 4, "price": 1100},
]


def compose(user: str, items: list[QueueItem]) -> EmailMessage:
    """Write one mail. Each item is a listing, with the metadata of the user's searches that found it."""
    mail = EmailMessage()
    mail["To"], mail["Subject"] = user, f"New listings for you: {len(items)}"
    lines = []
    for item in items:
        searches = ", ".join(search["name"] for search in item.metadata or [])
        lines.append("* {title}, {city}, {price} EUR".format_map(item.event) + f" ({searches})")
    mail.set_content("\n".join(lines))
    return mail


def send_digests(client: Client, idle_s: float) -> None:
    """Mail digests until none has come for `idle_s`. One that is not acknowledged is delivered again."""
    while received := client.queue_receive("mail", wait_s=idle_s, lease_s=60):
        for user, items in received.by_owner().items():
            mail = compose(user, items)
            print(f"To: {mail['To']}\nSubject: {mail['Subject']}\n\n{mail.get_content()}")  # or smtplib
            client.queue_ack("mail", items)


def main() -> None:
    with Cluster() as cluster, cluster.client() as client:
        client.queue_put("mail", digest_s=DIGEST_S, include=["metadata"])
        for user, name, expression in SEARCHES:
            client.subscribe(expression, owner=user, metadata={"name": name})
        client.publish(LISTINGS)
        send_digests(client, idle_s=1.5 * DIGEST_S)


if __name__ == "__main__":
    main()
