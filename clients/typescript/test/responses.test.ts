/** Responses that a real cluster does not give on demand. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Client, type ClientOptions } from "pubsub-cluster-client";
import { all, failure, numbers, type Numbered } from "./scenarios.js";

/** A client that gets these responses, and then none. */
function scripted(responses: (Response | Promise<Response>)[], options: Partial<ClientOptions> = {}) {
  const requests: Request[] = [];
  const client = new Client({
    url: "http://gateway.test/prefix/",
    token: "t",
    fetch(url, init) {
      requests.push(new Request(url, init));
      return new Promise((resolve, reject) => {
        const response = responses.shift();
        if (response) resolve(response);
        init?.signal?.addEventListener("abort", () => {
          reject(new Error("aborted"));
        });
      });
    },
    ...options,
  });
  return { client, requests };
}

function stream(...events: string[]): Response {
  return new Response(events.join(""), { headers: { "content-type": "text/event-stream" } });
}

function notification(id: number, batch_id: string, n: number, dropped = 0): string {
  const data = { owner: "o", publisher: "p", batch_id, event_index: 0, event: { n }, dropped };
  return `: keep-alive\r\n\r\nid: a-${id}\r\ndata: ${JSON.stringify(data)}\r\n\r\n`;
}

function problem(status: number): string {
  return `event: problem\ndata: ${JSON.stringify({ status, code: "c", detail: "d" })}\n\n`;
}

test("a stream drops repeats, but not another event under the same key", async () => {
  const { client, requests } = scripted([
    stream(notification(1, "x", 1), problem(503)),
    stream(notification(2, "x", 1), notification(3, "x", 2), notification(4, "y", 3, 5)),
  ]);
  assert.deepEqual(await numbers(await client.listen<Numbered>({ all: true }), 3), [1, 2, "gap", 3]);
  assert.equal(requests[1]?.url, "http://gateway.test/prefix/v1/notifications?all=true");
  assert.equal(requests[1].headers.get("last-event-id"), "a-1");
});

test("a live stream that breaks before it has a position reports a gap", async () => {
  const { client } = scripted([stream(), stream(notification(1, "x", 1))]);
  assert.deepEqual(await numbers(await client.listen<Numbered>({ owner: "o" }), 1), ["gap", 1]);
});

test("a stream does not reconnect after a lasting problem", async () => {
  const { client, requests } = scripted([stream(problem(401))]);
  assert.equal(await failure(all(await client.listen({ owner: "o" }))), "401 c");
  assert.equal(requests.length, 1);
});

test("a proxy's error is retried with the same key and a new token", async () => {
  let count = 0;
  const { client, requests } = scripted(
    [new Response("<html>", { status: 502 }), Response.json({ refused: [] })],
    {
      token: () => `t${++count}\n`,
    },
  );
  await client.publish({});
  assert.deepEqual(
    requests.map((one) => one.headers.get("authorization")),
    ["Bearer t1", "Bearer t2"],
  );
  assert.equal(new Set(requests.map((one) => one.headers.get("idempotency-key") ?? Math.random())).size, 1);
});

test("a wait beyond the retry time, another server and silence are errors", async () => {
  const later = new Response("", { status: 429, headers: { "retry-after": "3600" } });
  await assert.rejects(scripted([later]).client.publish({}), { status: 429, retryAfterMs: 3_600_000 });
  assert.equal(await failure(scripted([new Response("<html>")]).client.whoami()), "200 bad_response");
  assert.equal(await failure(scripted([], { timeoutMs: 1, retryForMs: 0 }).client.whoami()), "0 no_reply");
});

test("a signal ends the wait for a retry", async () => {
  const stop = new AbortController();
  const later = new Response("", { status: 503, headers: { "retry-after": "20" } });
  const { client } = scripted([later], {
    onRetry: () =>
      setImmediate(() => {
        stop.abort();
      }),
  });
  await assert.rejects(client.publish({}, { signal: stop.signal }), { name: "AbortError" });
});

test("arguments that would be misread are refused", async () => {
  const { client, requests } = scripted([]);
  for (const id of ["", ".", ".."]) await assert.rejects(client.subscriptions.delete(id), TypeError);
  for (const events of [Buffer.from("{}"), new Set([{}])])
    await assert.rejects(client.publish(events), TypeError);
  await assert.rejects(client.queues.purge("q", [1] as object), TypeError);
  await assert.rejects(
    scripted([], { token: "se\ncret" }).client.whoami(),
    /`token` is missing or malformed/,
  );
  assert.throws(() => new Client({ url: "localhost:8080", token: "t" }), /`url` must be like/);
  assert.equal(requests.length, 0);
});

test("publish passes on the envelope", async () => {
  const { client, requests } = scripted([Response.json({ refused: [] })]);
  await client.publish({}, { envelope: "sns" });
  assert.equal(requests[0]?.url, "http://gateway.test/prefix/v1/events?envelope=sns");
});

test("send copies events, keeps their order across a retry, and waits while its buffer is full", async () => {
  const batches: number[][] = [];
  let [attemptCount, sentCount] = [0, 0];
  const { client } = scripted([], {
    fetch(_, init) {
      if (++attemptCount === 1) return Promise.resolve(new Response("", { status: 503 }));
      if (attemptCount === 2) assert.equal(sentCount, 1_000);
      batches.push((JSON.parse(init?.body as string) as Numbered[]).map(({ n }) => n));
      return Promise.resolve(Response.json({ refused: [] }));
    },
  });
  for (const event = { n: 0 }; event.n < 2_500; event.n++, sentCount++) await client.send(event);
  await client.flush();
  assert.deepEqual(batches.flat(), [...Array(2_500).keys()]);
  assert.deepEqual([batches[0]?.length, batches[1]?.length], [1, 1_000]);
});

test("send halves a refused batch, and the next call throws for the event at fault", async () => {
  const accepted: number[] = [];
  const { client } = scripted([], {
    fetch(_, init) {
      const batch = (JSON.parse(init?.body as string) as Numbered[]).map(({ n }) => n);
      if (batch.includes(4)) return Promise.resolve(new Response("", { status: 413 }));
      accepted.push(...batch);
      return Promise.resolve(Response.json({ refused: [] }));
    },
  });
  for (let n = 0; n < 8; n++) void client.send({ n });
  await assert.rejects(client.send([{ n: 8 }]), TypeError);
  await assert.rejects(client.flush(), { name: "SendError", event: { n: 4 }, failedCount: 1 });
  await client.flush();
  assert.deepEqual(accepted, [0, 1, 2, 3, 5, 6, 7]);
});

test("an edited rule keeps its other numbers, and one that may be rounded is not sent", async () => {
  const [a, b] = ["1234567890123456789", "1234567890123456788"];
  const text = `{"revision":1,"expr":{"user":[${a},${b}],"n":[1.0]},"metadata":{"id":${a}}}`;
  const replies = [1, 2, 3].map(
    () => new Response(text, { headers: { "content-type": "application/json" } }),
  );
  const { client, requests } = scripted(replies);
  const rule = await client.subscriptions.get("a");
  const expr = rule.expr as { user: number[] };
  const put = (changes: object) => client.subscriptions.put("a", { ...rule, ...changes });
  await put({ expr: { ...expr, user: [...expr.user, 7], n: [2] } });
  assert.equal(await requests[1]?.text(), `{"expr":{"user":[${a},${b},7],"n":[2]},"metadata":{"id":${a}}}`);
  await assert.rejects(put({ expr: { ...expr, user: expr.user.slice(1) } }), /`expr` .* rounded/);
  await assert.rejects(put({ expr: structuredClone(expr) }), /`expr` .* rounded/);
  await assert.rejects(put({ metadata: structuredClone(rule.metadata) }), /`metadata` .* rounded/);
  await client.subscriptions.put("a", { expr: { n: [1e18] }, metadata: { ns: 2 ** 60 } });
});

test("a receive does not acknowledge what was handed back, even if that failed", async () => {
  const refusal = { status: 422, code: "c", detail: "no" };
  const { client, requests } = scripted([
    Response.json(refusal, { status: 422, headers: { "content-type": "application/problem+json" } }),
    Response.json({ settled: 1, late: 0 }),
    ...[1, 2, 3].map(() => Response.json({ items: [] })),
  ]);
  const items = ["a", "b", "c"].map((receipt) => ({ receipt }));
  await assert.rejects(client.queues.nack("q", items.slice(0, 1)));
  await client.queues.release("q", items.slice(1, 2));
  await client.queues.receive("q", { ack: items });
  const next = await client.queues.receive("q", { ack: items.slice(0, 2) });
  assert.deepEqual(next.acknowledged, { settled: 0, late: 0 });
  await client.queues.receive("q", { ack: null });
  assert.deepEqual(await Promise.all(requests.slice(2).map((one) => one.json())), [{ ack: ["c"] }, {}, {}]);
});

test("batches have counted keys, which the cluster remembers longest", async () => {
  const { client, requests } = scripted([1, 2, 3].map(() => Response.json({ refused: [] })));
  await client.publish({});
  await client.publish({});
  await client.send({});
  await client.flush();
  const keys = requests.map((one) => one.headers.get("idempotency-key") ?? "");
  for (const key of keys) assert.match(key, /^b-[0-9a-f]{16}-[12]$/);
  assert.equal(new Set(keys).size, 3);
});

test("consume acknowledges the last owner with its next receive, or when it stops", async () => {
  const leased = (receipt: string) => Response.json({ items: [{ owner: "o", receipt }] });
  const { client, requests } = scripted([leased("a"), leased("b"), Response.json({ settled: 1, late: 0 })]);
  const stop = new AbortController();
  await client.queues.consume(
    "q",
    (item) => {
      if (item.receipt === "b") stop.abort();
    },
    { signal: stop.signal },
  );
  assert.deepEqual(await requests[1]?.json(), { ack: ["a"], lease_s: 30, wait_s: 20 });
  assert.deepEqual(await requests[2]?.json(), { receipts: ["b"] });
});

test("a batch that was given up is withdrawn before the next change, unless the caller has its key", async () => {
  const responses: Response[] = [];
  const { client, requests } = scripted(responses, { timeoutMs: 1, retryForMs: 0 });
  assert.equal(await failure(client.publish({ n: 1 }, { idempotencyKey: "mine" })), "0 no_reply");
  assert.equal(await failure(client.publish({ n: 2 })), "0 no_reply");
  assert.equal(await failure(client.publish({ n: 3 })), "0 no_reply");
  responses.push(...[1, 2, 3].map(() => Response.json({ refused: [] })));
  await Promise.all([client.publish({ n: 4 }), client.publish({ n: 5 })]);
  const bodies = await Promise.all(requests.map((one) => one.text()));
  assert.deepEqual(bodies, ['{"n":1}', '{"n":2}', "[]", "[]", '{"n":4}', '{"n":5}']);
  assert.equal(new Set(requests.slice(1, 4).map((one) => one.headers.get("idempotency-key"))).size, 1);
});

test("a slow request outlives its copy, and a receive gets none", async () => {
  const signals: (AbortSignal | null | undefined)[] = [];
  let finish: (response: Response) => void;
  const { client } = scripted([], {
    fetch(_, init) {
      if (signals.push(init?.signal) === 1) return new Promise((resolve) => (finish = resolve));
      setImmediate(finish, Response.json({ event_count: 1, refused: [] }));
      return Promise.resolve(new Response("", { status: 409, headers: { "retry-after": "1" } }));
    },
  });
  const silent = scripted([], { timeoutMs: 4_500, retryForMs: 4_400 });
  const receiving = failure(silent.client.queues.receive("q"));
  assert.equal((await client.publish({})).event_count, 1);
  assert.deepEqual(
    signals.map((signal) => signal?.aborted),
    [false, true],
  );
  assert.equal(await receiving, "0 no_reply");
  assert.equal(silent.requests.length, 1);
});

test("owners that finish during an acknowledgement share the next one", async () => {
  const items = Array.from({ length: 50 }, (_, n) => ({ owner: `o${n}`, receipt: `r${n}` }));
  const stop = new AbortController();
  const allHandled = once(stop.signal, "abort");
  const settled = Array.from(items, () => allHandled.then(() => Response.json({ settled: 1, late: 0 })));
  const { client, requests } = scripted([Response.json({ items }), ...settled]);
  await client.queues.consume(
    "q",
    (item) => {
      if (item.receipt === "r49") stop.abort();
    },
    { signal: stop.signal },
  );
  const acks = await Promise.all(
    requests.slice(1).map((one) => one.json() as Promise<{ receipts: string[] }>),
  );
  assert.deepEqual(
    acks.flatMap((one) => one.receipts),
    items.map((one) => one.receipt),
  );
  assert.ok(acks.length <= 3, `${acks.length} requests`);
});
