/** What must work against a real cluster, in Node and in a browser. Each scenario uses names of its own. */

import { Client, PubSubError, type ClientOptions, type NotificationStream } from "pubsub-cluster-client";

export interface Numbered {
  n: number;
}

export function same(actual: unknown, expected: unknown): void {
  const [left, right] = [JSON.stringify(actual), JSON.stringify(expected)];
  if (left !== right) throw new Error(`${left} is not ${right}`);
}

/** Returns the status and code of the error that a call must fail with. */
export async function failure(call: Promise<unknown>): Promise<string> {
  const error = await call.then(String, (thrown: unknown) => thrown);
  return error instanceof PubSubError ? `${error.status} ${error.code}` : `unexpected: ${String(error)}`;
}

export async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found = [];
  for await (const item of items) found.push(item);
  return found;
}

/** Reads up to and including the event `last`. */
export async function numbers(
  stream: NotificationStream<Numbered>,
  last: number,
): Promise<(number | "gap")[]> {
  const found: (number | "gap")[] = [];
  for await (const item of stream) {
    found.push(item.type === "gap" ? "gap" : item.event.n);
    if (found.at(-1) === last) {
      stream.markProcessed();
      break;
    }
  }
  return found;
}

/** Subscribes an owner to a topic of the same name, and returns a function that publishes numbers on it. */
export async function topic(client: Client, owner: string) {
  await client.subscriptions.put(owner, { expr: `topic = "${owner}"`, owner });
  return (...values: number[]) => client.publish(values.map((n) => ({ topic: owner, n, text: "thé ☕" })));
}

/** A `fetch` whose streams arrive byte by byte, and break after `length` bytes. */
function breaking(length: number): typeof fetch {
  return async (url, init) => {
    const response = await fetch(url, init);
    if (response.headers.get("content-type")?.includes("json") !== false) return response;
    let left = length;
    const cut = new TransformStream<Uint8Array, Uint8Array>({
      transform(chunk, output) {
        for (const byte of chunk.subarray(0, left)) output.enqueue(Uint8Array.of(byte));
        if ((left -= chunk.length) <= 0) output.terminate();
      },
    });
    return new Response(response.body?.pipeThrough(cut), response);
  };
}

export const scenarios: Record<string, (client: Client, options: ClientOptions) => Promise<void>> = {
  async "sent events arrive in order around bad ones"(client, options) {
    await topic(client, "sent");
    const stream = await client.listen<Numbered>({ owner: "sent" });
    const failed: number[] = [];
    const sender = new Client({ ...options, onSendError: (event) => failed.push((event as Numbered).n) });
    const deep: unknown = JSON.parse(`${'{"a":'.repeat(200)}1${"}".repeat(200)}`);
    for (let n = 0; n < 7; n++) await sender.send({ topic: "sent", n, deep: n % 4 ? null : deep });
    await sender.send('{"topic": "sent", "n": 7}');
    await sender.flush();
    same(
      [failed, await numbers(stream, 7)],
      [
        [0, 4],
        [1, 2, 3, 5, 6, 7],
      ],
    );
  },

  async "a subscription changes only on its conditions"({ subscriptions }) {
    const id = "a/b c?#%2F+é";
    const rule = { expr: "edited = 1", valid_until: "9999-12-31T23:59:59.999999Z", metadata: { a: 1, b: 2 } };
    const made = await subscriptions.put(id, rule, { ifNoneMatch: "*" });
    same([made.id, made.created], [id, true]);
    same(await failure(subscriptions.put(id, rule, { ifNoneMatch: "*" })), "412 precondition_failed");
    const found = await subscriptions.get(id);
    same([found.etag, found.valid_until_time], [made.etag, rule.valid_until]);
    same(await subscriptions.get(id, { ifNoneMatch: found.etag }), null);
    const patched = await subscriptions.patch(id, { metadata: { a: null } }, { ifMatch: found.etag });
    same(patched.metadata, { b: 2 });
    same(await failure(subscriptions.delete(id, { ifMatch: found.etag })), "412 precondition_failed");
    const replaced = await subscriptions.put(
      id,
      { ...patched, expr: "edited = 2" },
      { ifMatch: patched.etag },
    );
    same([replaced.created, (await subscriptions.get(id)).expr], [false, "edited = 2"]);
    await subscriptions.delete(id, { ifMatch: replaced.etag });
    same(await failure(subscriptions.get(id)), "404 unknown_id");
  },

  async "conditions hold behind a proxy that changes the ETag"(_, options) {
    const { subscriptions } = new Client({
      ...options,
      async fetch(url, init) {
        const response = await fetch(url, init);
        const headers = new Headers(response.headers);
        headers.set("etag", `W/${headers.get("etag") ?? ""}`); // as nginx does when it compresses
        // A browser gives these statuses an empty stream, which its own constructor then refuses.
        const body = [204, 304].includes(response.status) ? null : response.body;
        return new Response(body, { status: response.status, headers });
      },
    });
    const made = await subscriptions.put("proxied", { expr: "proxied = 1" });
    const { etag } = await subscriptions.get("proxied");
    same([etag, await subscriptions.get("proxied", { ifNoneMatch: etag })], [made.etag, null]);
    const patched = await subscriptions.patch("proxied", { expr: "proxied = 2" }, { ifMatch: etag });
    same(await failure(subscriptions.delete("proxied", { ifMatch: etag })), "412 precondition_failed");
    await subscriptions.delete("proxied", { ifMatch: patched.etag });
  },

  async "a rule that is listed and sent back is unchanged"(client, { url, token }) {
    const { subscriptions, sets } = client;
    const owner = "unchanged";
    const metadata =
      '"metadata": {"user": 1234567890123456789, "all": [1.0, -0.0, 1e300, "2.0", {"a": 2.0}]}';
    const rules = [
      '"dialect": "eventbridge", "expr": {"user": [1234567890123456789, 1234567890123456788, 1.0]}',
      '"dialect": "eventbridge", "expr": "{\\"user\\": [1234567890123456789]}"',
      '"dialect": "sns", "expr": {"FilterPolicy": {"user": [5.0]}, "FilterPolicyScope": "MessageBody"}',
      '"dialect": "sql", "expr": "user / 2.0 = 1234567890123456789"',
      '"expr": {"attr": "user", "op": "=", "value": 9007199254740993}, "enabled": false',
      '"expr": "user = 1", "valid_from": 1, "valid_until": 2',
      '"expr": "user = 1", "valid_from": "2300-01-01T00:00:00.000001Z", "valid_until": 253402300799999999',
    ].map((rule, n) => `{"id": "unchanged-${n}", "owner": "${owner}", ${rule}, ${metadata}}`);
    const headers = { authorization: `Bearer ${String(token)}`, "content-type": "application/json" };
    const stored = async () => {
      const response = await fetch(`${url}/v1/subscriptions?owner=${owner}`, { headers });
      return (await response.text()).replace(/"revision":\d+/g, "");
    };
    await fetch(`${url}/v1/sets/${owner}`, { method: "PUT", headers, body: `{"rules": [${rules.join()}]}` });
    const [before, listed] = [await stored(), await all(subscriptions.list({ owner, limit: 3 }))];
    same(listed.length, rules.length);
    for (const rule of listed) {
      await subscriptions.put(rule.id, { ...rule, metadata: { ...rule.metadata, seen: true } });
      const patched = await subscriptions.patch(rule.id, { expr: rule.expr, metadata: { seen: null } });
      await subscriptions.put(rule.id, patched);
      await subscriptions.put(rule.id, await subscriptions.get(rule.id));
    }
    same(await stored(), before);
    same((await subscriptions.load(listed, { replace: true })).replaced, rules.length);
    same(await stored(), before);
    await sets.apply(owner, { rules: listed });
    same(await stored(), before);
    same((await client.publish('{"user": 1234567890123456789}')).matches, [["unchanged-0", "unchanged-1"]]);
    await sets.delete(owner);
  },

  async "a paused subscription does not match"(client) {
    const publish = await topic(client, "paused");
    same([(await client.subscriptions.pause("paused")).state, (await publish(1)).matches], ["paused", [[]]]);
    same(
      [(await client.subscriptions.resume("paused")).state, (await publish(1)).matches],
      ["active", [["paused"]]],
    );
  },

  async "an owner's subscriptions are loaded, listed and deleted"({ subscriptions }) {
    const owner = "josé+1&all=true";
    const rules = ["a", "b", "c"].map((name) => ({ id: `listed-${name}`, expr: "listed = 1" }));
    const report = await subscriptions.load([...rules, { expr: "listed =" }], { owner, strict: false });
    same([report.loaded, report.errors.map((error) => error.index)], [3, [3]]);
    await subscriptions.load('{"id": "listed-other", "expr": "listed = 1"}\n');
    const listed = await all(subscriptions.list({ owner, limit: 2 }));
    same(
      listed.map((one) => one.id),
      ["listed-a", "listed-b", "listed-c"],
    );
    same(listed[0]?.etag, (await subscriptions.get("listed-a")).etag);
    same((await subscriptions.load(listed, { replace: true })).replaced, 3);
    same(await subscriptions.deleteExpired({ owner }), 0);
    same(await subscriptions.deleteByOwner(owner), 3);
    same((await subscriptions.get("listed-other")).state, "active");
  },

  async "a set is planned, applied and deleted"({ sets, subscriptions, queues }) {
    const [a, b] = [
      { id: "set-a", expr: "applied = 1" },
      { id: "set-b", expr: "applied = 2" },
    ];
    const content = { rules: [a, b], queues: { declared: { owners: ["nobody"] } } };
    same((await sets.apply("shop", content, { dry_run: true })).added.length, 2);
    same(await sets.list(), []);
    await sets.apply("shop", content);
    same((await queues.get("declared")).owners, ["nobody"]);
    const plan = await sets.apply("shop", { rules: [a] });
    same([plan.removed.length, plan.unchanged_count, (await sets.get("shop")).name], [1, 1, "shop"]);
    await sets.delete("shop");
    same(await failure(subscriptions.get("set-a")), "404 unknown_id");
  },

  async "a batch whose response is lost is published once"(client, options) {
    await client.queues.put("once", { owners: ["once"] });
    const replayed: (string | null)[] = [];
    const unlucky = new Client({
      ...options,
      async fetch(url, init) {
        const response = await fetch(url, init);
        if (replayed.push(response.headers.get("idempotent-replayed")) === 1) throw new TypeError("lost");
        return response;
      },
    });
    await topic(client, "once");
    same((await unlucky.publish({ topic: "once" })).matches, [["once"]]);
    same([replayed, (await client.queues.get("once")).backlog], [[null, "true"], 1]);
  },

  async "a publisher waits for a full queue as Retry-After says"(client, options) {
    await client.queues.put("full", { owners: ["full"], backlog_max: 1 });
    const publish = await topic(client, "full");
    await publish(1);
    const leased = await client.queues.receive("full");
    const waits: unknown[] = [];
    const patient = new Client({
      ...options,
      onRetry(error, delayMs) {
        waits.push([error.status, delayMs >= 1000]);
        void client.queues.ack("full", leased);
      },
    });
    same(await failure(new Client({ ...options, retryForMs: 0 }).publish({ topic: "full" })), "429 busy");
    same([(await patient.publish({ topic: "full" })).match_count, waits[0]], [1, [429, true]]);
  },

  async "a refused event or rule throws after the others have taken effect"(client) {
    const thrown = (call: Promise<unknown>) => call.catch((error: unknown) => error);
    const load = await thrown(
      client.subscriptions.load([{ expr: "half =" }, { id: "half", expr: "half = 1" }]),
    );
    const batch = await thrown(client.publish('{"half": 1}\nnot JSON'));
    if (!(load instanceof PubSubError && batch instanceof PubSubError)) throw new Error("nothing was thrown");
    same([load.code, load.problem.index, load.results?.refused], ["bad_text", 0, 1]);
    same([batch.code, batch.problem.index], ["bad_event", 1]);
    same(batch.results && "matches" in batch.results && batch.results.matches, [["half"], []]);
  },

  async "errors and checks are readable"(client, options) {
    same(await failure(new Client({ ...options, token: "unknown" }).whoami()), "401 unauthenticated");
    same(await failure(client.queues.consume("unknown", () => undefined)), "404 unknown_queue");
    same(
      (await client.publish('{"a": 1}\nnot JSON', { strict: false })).refused.map((error) => error.index),
      [1],
    );
    same((await client.preview({ expr: "n > 1", events: [{ n: 1 }, { n: 2 }] })).match_rate, 0.5);
    same((await client.explain({ expr: "n > 1", event: { n: 1 } })).holds, false);
    const text = "😀 <Solar> power";
    const found = await client.highlight({ expr: ["solar"], dialect: "search", event: { text } });
    same(
      found.highlights.map((one) => text.slice(one.start, one.end)),
      ["Solar"],
    );
    same(found.excerpts, { text: "😀 &lt;<mark>Solar</mark>&gt; power" });
  },

  async "consume keeps each owner's order through failures"(client) {
    await client.queues.put("work", { owner_prefix: "work-", attempts_max: 2 });
    for (const owner of ["work-a", "work-b"]) await (await topic(client, owner))(1, 2, 3);
    const stop = new AbortController();
    const tried: Record<string, number[]> = { "work-a": [], "work-b": [] };
    let errorCount = 0;
    await client.queues.consume<Numbered>(
      "work",
      ({ owner, event: { n }, attempt }) => {
        tried[owner]?.push(n);
        if (Object.values(tried).flat().length === 8) stop.abort();
        if (n === 2 && (attempt === 1 || owner === "work-b")) throw new Error("half an emoji: \ud83d");
      },
      { signal: stop.signal, delay_s: () => 0, onError: () => errorCount++ },
    );
    same([tried, errorCount], [{ "work-a": [1, 2, 2, 3], "work-b": [1, 2, 2, 3] }, 3]);
    const dead = await all(client.queues.deadLetters<Numbered>("work"));
    same(
      dead.map((one) => [one.owner, one.event.n, one.error]),
      [["work-b", 2, "Error: half an emoji: \uFFFD"]],
    );
    same((await client.queues.get("work")).backlog, 0);
    same([await client.queues.purge("work", { sequences: [] }), await client.queues.replay("work")], [0, 1]);
    same(await all(client.queues.waiting("work", { owner: "work-a" })), []);
    const sequences = (await all(client.queues.waiting("work"))).map((one) => one.sequence);
    same([await client.queues.skip("work", { sequences }), await client.queues.replay("work")], [1, 1]);
    same(await client.queues.discard("work", { owner: "work-b" }), 1);
  },

  async "consume renews leases, and hands back the rest when it stops"(client) {
    await client.queues.put("slow", { owners: ["slow"] });
    await (
      await topic(client, "slow")
    )(1, 2);
    const stop = new AbortController();
    let taken: unknown;
    async function handler() {
      taken = await client.queues.receive("slow", { wait_s: 3 });
      stop.abort();
    }
    await client.queues.consume("slow", handler, { signal: stop.signal, lease_s: 2 });
    const rest = await client.queues.receive<Numbered>("slow");
    same([taken, rest.map((one) => [one.event.n, one.attempt])], [[], [[2, 1]]]);
  },

  async "rules join a set, raise alarms and are erased"(client) {
    const [owner, set, expr] = ["leaver", "rooms", "celsius > 8"];
    const timing = { hold_s: 0, order_by: "version" };
    await client.queues.put("rooms", { owners: [owner], key: "room", notify_cleared: true, ...timing });
    await client.subscriptions.put("warm", { expr, owner }, { set });
    await client.subscriptions.load([{ id: 77, expr }], { owner, set });
    same((await client.sets.get(set)).ids, ["77", "warm"]);
    await client.publish(Array.from({ length: 60 }, (_, room) => ({ room, celsius: 9, version: 1 })));
    same((await all(client.queues.active("rooms", { owner }))).length, 120); // more than a page
    const erased = await client.subscriptions.eraseOwner(owner);
    same([erased.removed, erased.notifications, erased.queues_kept.length], [2, 60, 0]);
  },

  async "streams resume after connections break"(client, options) {
    const publish = await topic(client, "broken");
    const flaky = new Client({ ...options, fetch: breaking(700) });
    const live = await flaky.listen<Numbered>({ owner: "broken" });
    const durable = await flaky.listen<Numbered>({ owner: "broken", durable: "d" });
    const values = [1, 2, 3, 4, 5, 6, 7, 8];
    await publish(...values);
    same([await numbers(live, 8), await numbers(durable, 8)], [values, values]);
    await publish(9);
    same(await numbers(await client.listen({ owner: "broken", cursor: live.cursor }), 9), [9]);
    same((await numbers(await client.listen({ owner: "broken", cursor: "ab-1" }), 1))[0], "gap");
  },

  async "a durable stream acknowledges only what was processed"(client) {
    const publish = await topic(client, "kept");
    const receiver = { owner: "kept", durable: "d", window: 2 };
    const first = await client.listen<Numbered>(receiver);
    await publish(1, 2, 3, 4, 5);
    for await (const item of first) if (item.type === "notification" && item.event.n === 4) break;
    same(await numbers(await client.listen(receiver), 5), [4, 5]);
    await publish(6);
    same(await numbers(await client.listen(receiver), 6), [6]);
    await client.forget("kept", "d");
  },

  async "a stream ends on a problem and on its signal"(client) {
    const stop = new AbortController();
    const displaced = await client.listen({ owner: "taken", durable: "d" });
    const newer = all(await client.listen({ owner: "taken", durable: "d", signal: stop.signal }));
    same(await failure(all(displaced)), "409 caller_error");
    stop.abort();
    same(await newer, []);
  },
};
