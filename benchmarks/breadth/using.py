"""Administering rules, inspecting them, and draining queues."""

import asyncio
import json
import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import Random
from typing import Any

import orjson

from benchmarks.breadth.job_board import (
    CITIES,
    TEXTS,
    committed,
    database,
    draw_events,
    draw_rules,
    items,
    write_lines,
)
from benchmarks.breadth.matching import only_read
from benchmarks.breadth.meter import PATIENCE_S, Meter, command, cpu_s, serving
from pubsub_cluster import AsyncClient, Engine, excerpt, highlight, search

PATH = "/v1/subscriptions"
GET, LIST = "SELECT * FROM rules WHERE id = ?", "SELECT * FROM rules WHERE owner = ?"
EDIT, DELETE = "UPDATE rules SET expr = random() WHERE id = ?", "DELETE FROM rules WHERE owner = ?"
COUNT, INSERT = "SELECT count(*), ? FROM rules", "INSERT INTO rules VALUES ('new-' || ?, 1, 2, 3)"
FIND = "SELECT * FROM rules WHERE id || owner || expr LIKE '%nowhere%'"


def admin(meter: Meter) -> None:
    """Listing, reading, changing and removing among 100,000 rules; beside SQLite."""
    rules = draw_rules(meter.seed, count := meter.size(100_000))
    db, ids, call_count = database(rules), [one.id for one in rules], min(200, count // 40)
    owners = Random(meter.seed).sample(sorted({one.owner for one in rules}), 3 * call_count)
    few = ids[:: count // call_count]
    edits = [{"id": one.id, "expr": one._replace(pay=one.pay + 500).text()} for one in rules[: count // 5]]
    read_s = cpu_s(lambda: orjson.dumps(committed(db, "SELECT * FROM rules")))
    edit_s = cpu_s(partial(committed, db, "UPDATE rules SET expr = expr || '0' WHERE rowid <= ?", len(edits)))

    def listing(name: str, call: Callable[[], Iterable[object]]) -> None:
        def read() -> None:
            assert len(list(call())) == count

        meter.row(name, count, read, read_s)

    def each(name: str, call: Callable[[str], object], statement: str, arguments: Sequence[str]) -> None:
        baseline = partial(committed, db, statement)
        meter.row(name, len(arguments), lambda: [*map(call, arguments)], lambda: [*map(baseline, arguments)])

    def pages(page_after: Callable[[int], Any]) -> Iterable[object]:
        page: Any = {"next": 0}
        while page["next"] is not None:
            yield from (page := page_after(page["next"]))["items"]

    (engine := Engine()).subscribe_many(items(rules))
    listing("Engine.subscriptions", engine.subscriptions)
    listing("Engine.describe_many", partial(engine.describe_many, ids, expressions=True))
    meter.row("Engine.update_many", len(edits), partial(engine.update_many, edits), edit_s)
    with serving(http=True) as service:
        client, http = service.client, service.http
        client.subscribe_many(items(rules))
        service.settle(client.publish(draw_events(meter.seed, 1_000)))
        listing("Client.subscriptions", client.subscriptions)
        listing("Client.describe_many", partial(client.describe_many, ids, expressions=True))
        listing("command list", lambda: service.command("list").splitlines())
        listing("HTTP list", partial(pages, lambda after: http("GET", f"{PATH}?limit=1000&after={after}")))
        found = pages(lambda after: client.search("nowhere", after=after))
        meter.row("Client.search", count, lambda: [*found], partial(committed, db, FIND))
        each("Client.describe", partial(client.describe, expression=True), GET, few)
        each("HTTP get", lambda id: http("GET", f"{PATH}/{id}"), GET, few)
        each("Client.subscriptions of an owner", lambda one: [*client.subscriptions(owner=one)], LIST, owners)
        each("HTTP list of an owner", lambda one: http("GET", f"{PATH}?owner={one}"), LIST, owners)
        each("Client.subscribe", lambda id: client.subscribe("pay = 7", id=f"new-{id}"), INSERT, few)
        each("Client.update", lambda id: client.update(id, "pay = 7"), EDIT, few)
        each("HTTP patch", lambda id: http("PATCH", f"{PATH}/{id}", {"expr": "pay = 8"}), EDIT, few)
        each("Client.stats", lambda _: client.stats("subscription"), COUNT, few[:20])
        each("Client.status", lambda _: client.status(), COUNT, few[:20])
        each("HTTP metrics", lambda _: http("GET", "/metrics"), COUNT, few[:20])
        meter.row("Client.update_many", len(edits), lambda: service.settle(client.update_many(edits)), edit_s)
        each("Client.unsubscribe_owner", client.unsubscribe_owner, DELETE, owners[::3])
        each("Client.erase_owner", client.erase_owner, DELETE, owners[1::3])
        each(
            "HTTP delete of an owner", lambda one: http("DELETE", f"{PATH}?owner={one}"), DELETE, owners[2::3]
        )
        left = [id for (id,) in committed(db, "SELECT id FROM rules")]
        clear = partial(committed, db, "DELETE FROM rules WHERE id > ''")
        meter.row(
            "Client.unsubscribe_many", len(left), lambda: service.settle(client.unsubscribe_many(left)), clear
        )


def inspect(meter: Meter) -> None:
    """Explaining, previews, highlighting and `check`; beside Python functions, or `re`."""
    events, rules = draw_events(meter.seed, meter.size(20_000)), draw_rules(meter.seed, meter.size(5_000))
    rule, recent, holds = rules[0], events[:1_000], rules[0].function()
    (engine := Engine()).subscribe_many(items(rules[:10]))
    preview, finds = partial(engine.preview, time_limit_s=PATIENCE_S), re.compile(rule.words[0]).search
    preview("pay > 1", recent)

    def each(
        name: str, call: Callable[[Any], object], plain: Callable[[Any], object], some: list[Any]
    ) -> None:
        call(some[0])
        meter.row(name, len(some), lambda: [*map(call, some)], lambda: [*map(plain, some)])

    def marked(event: Any) -> object:
        return excerpt(event, highlight(search(event["body"].split()[3], TEXTS, "english"), event), "body")

    def replaced(event: Any) -> str:
        return re.sub(rf"\b{event['body'].split()[3]}s?\b", r"<b>\g<0></b>", event["body"])

    def counted(one: Any) -> int:
        return sum(map(one.function(), recent))

    each("Engine.explain", partial(engine.explain, rule.id), repr, events[:200])
    each("highlight and excerpt", marked, replaced, events[: len(events) // 10])
    meter.row(
        "Engine.preview", len(events), partial(preview, rule.text(), events), lambda: [*map(holds, events)]
    )
    searched = partial(preview, search(rule.words[0], TEXTS, "english"), events)
    meter.row(
        "Engine.preview of a search", len(events), searched, lambda: [finds(one["body"]) for one in events]
    )
    many, path = write_lines("events.ndjson", events), write_lines("rules.ndjson", items(rules))
    check, loop_s = (
        partial(command, "check", "--time-limit", PATIENCE_S),
        cpu_s(lambda: [*map(counted, rules)]),
    )
    meter.row(
        "check of one rule",
        len(events),
        partial(check, rule.text(), "--events", many),
        partial(only_read, many),
    )
    sample = write_lines("recent.ndjson", recent)
    meter.row("check of rules on 1,000 events", len(rules), partial(check, path, "--events", sample), loop_s)
    nearest = partial(command, "explain", "--rules", path, "--nearest", 5, "--event", json.dumps(events[0]))
    meter.row("explain --nearest", len(rules), nearest, partial(only_read, path))
    with serving(http=True) as service:
        client, post = service.client, partial(service.http, "POST")
        client.subscribe_many(items(rules))
        service.settle(client.publish(recent))
        each("Client.explain", partial(client.explain, rule.id), repr, events[:200])
        each(
            "HTTP explain", lambda one: post("/v1/explain", {"id": rule.id, "event": one}), repr, events[:200]
        )
        each("Client.preview", lambda one: client.preview(one.text()), counted, rules[:10])
        each("HTTP preview", lambda one: post("/v1/preview", {"expr": one.text()}), counted, rules[:10])
        new = write_lines("new.ndjson", ({"expr": one.text()} for one in rules))
        dry_run = partial(service.command, "apply", new, "--name", "s", "--dry-run")
        meter.row("apply --dry-run", len(rules), dry_run, loop_s)


def queues(meter: Meter) -> None:
    """Receiving, consuming and dead letters; beside a table in SQLite."""
    events, db = draw_events(meter.seed, count := meter.size(20_000)), database()

    def fill_table() -> None:
        with db:
            rows = ((one["city"], orjson.dumps(one)) for one in events)
            db.executemany("INSERT INTO queue VALUES (NULL, ?, ?)", rows)

    def drain_table() -> None:
        while got := [
            (n, orjson.loads(event)) for n, _, event in db.execute("SELECT * FROM queue LIMIT 100")
        ]:
            committed(db, "DELETE FROM queue WHERE n <= ?", got[-1][0])

    def receive(got: Sequence[Any] = ()) -> None:
        while got := client.queue_receive("mail", ack=got):
            pass

    def receive_by_http(receipts: list[str] | None = None) -> None:
        while got := service.http("POST", "/v1/queues/mail/receive", {"ack": receipts})["items"]:
            receipts = [one["receipt"] for one in got]

    async def consume() -> None:
        async with AsyncClient(service.cluster.data_dir, timeout_s=PATIENCE_S) as other:
            await other.queue_consume("mail", lambda owner, items: None, wait_s=0)

    def fail() -> None:
        while got := client.queue_receive("mail"):
            client.queue_nack("mail", got, error="no such mailbox")

    def read_dead_letters(after: int = 0) -> None:
        while got := client.queue_dead_letters("mail", after=after):
            after = got[-1].sequence

    fill_s, drain_s = cpu_s(fill_table), cpu_s(drain_table)
    drains: dict[str, Callable[[], object]] = {
        "queue_receive": receive,
        "queue_consume": lambda: client.queue_consume("mail", lambda owner, items: None, wait_s=0),
        "async queue_consume": lambda: asyncio.run(consume()),
        "HTTP receive": receive_by_http,
        "command queue receive": lambda: service.command(
            "queue", "receive", "mail", "--follow", "--ack", "--wait", 0.1
        ),
        "queue_nack": fail,
    }
    with serving(http=True) as service:
        (client := service.client).subscribe_many({"expr": f"city = '{one}'", "owner": one} for one in CITIES)
        client.queue_put("mail", attempts_max=1)
        for name, drain in drains.items():
            meter.row("publish into a queue", count, lambda: client.publish(iter(events)), fill_s, True)
            service.settle()
            meter.row(name, count, drain, drain_s, is_needed=True)
            assert client.queue_get("mail")["backlog"] == 0
        meter.row("queue_dead_letters", count, read_dead_letters, drain_s)
        meter.row("queue_replay", count, partial(client.queue_replay, "mail"), fill_s, is_needed=True)
        fill_table()
        leavers, delete = CITIES[:20], partial(committed, db, "DELETE FROM queue WHERE owner = ?")
        meter.row(
            "erase_owner", 20, lambda: [*map(client.erase_owner, leavers)], lambda: [*map(delete, leavers)]
        )
