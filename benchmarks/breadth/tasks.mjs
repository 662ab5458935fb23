// For each line "TASK COUNT" on standard input, runs that task of typescript.py and prints what it counted.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Client } from "./client/index.js";

const BATCH_EVENTS = 5000;
const client = new Client({ url: process.env.PUBSUB_URL, token: process.env.PUBSUB_TOKEN });
const read = (path) => readFileSync(path, "utf8").trim().split("\n").map((line) => JSON.parse(line));
const [rules, events] = [read("rules.ndjson"), read("events.ndjson")];
let count;

const tasks = {
  start: () => client.whoami(),
  async load() {
    count = (await client.subscriptions.load(rules)).loaded;
  },
  async list() {
    for await (const _ of client.subscriptions.list({ limit: 1000 })) count++;
  },
  async get(wanted) {
    for (const { id, expr } of rules.slice(0, wanted)) {
      if ((await client.subscriptions.get(id)).expr === expr) count++;
    }
  },
  async publish() {
    for (let first = 0; first < events.length; first += BATCH_EVENTS) {
      const { matches } = await client.publish(events.slice(first, first + BATCH_EVENTS));
      count += matches.flat().length;
    }
  },
  async send() {
    for (; count < events.length; count++) await client.send(events[count]);
    await client.flush();
  },
  async consume(wanted) {
    const stop = new AbortController();
    const handle = (item) => (count += item.ids.length) < wanted || stop.abort();
    if (wanted) await client.queues.consume("mail", handle, { signal: stop.signal });
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [name, wanted] = line.split(" ");
  count = 0;
  await tasks[name](Number(wanted));
  console.log(count);
}
