/** Needs a new cluster, and a token of its default tenant; `make test-typescript` provides both. */

import { test } from "node:test";
import { Client } from "pubsub-cluster-client";
import { numbers, same, scenarios, topic, type Numbered } from "./scenarios.js";

const options = { url: process.env.PUBSUB_URL ?? "", token: process.env.PUBSUB_TOKEN ?? "" };
const client = new Client(options);

for (const [name, scenario] of Object.entries(scenarios)) test(name, () => scenario(client, options));

test("when the gateway is killed, a durable stream loses nothing and a live one reports a gap", async () => {
  const publish = await topic(client, "killed");
  const live = await client.listen<Numbered>({ owner: "killed" });
  const durable = await client.listen<Numbered>({ owner: "killed", durable: "d" });
  const [first, received] = [live[Symbol.asyncIterator]().next(), numbers(durable, 2)];
  const { http } = await client.status();
  process.kill((http as { pid: number }).pid, "SIGKILL");
  await publish(1, 2);
  same([(await first).value, await received], [{ type: "gap", missed: null }, [1, 2]]);
  await live.close();
});
