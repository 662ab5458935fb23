// The counterpart of programs.py for the TypeScript client. Arguments: the built package, and the options.

import { createInterface } from "node:readline";

const { Client } = await import(process.argv[2]);
const client = new Client(JSON.parse(process.argv[3]));
const listings = (count) => Array.from({ length: count }, (_, n) => ({ n, text: "x".repeat(980) }));
let stream;

const functions = {
  publish: (event) => client.publish(event),
  put: (id, rule, options) => client.subscriptions.put(id, rule, options),
  publishListings: (count) => client.publish(listings(count), { answer: "none" }),
  async sendListings(count) {
    for (const event of listings(count)) await client.send(event);
    await client.flush();
  },
  async sendReading(celsius) {
    await client.send({ room: "cellar", celsius });
    await client.flush();
  },
  async receive(max) {
    return (await client.queues.receive("mail", { max })).map((item) => item.attempt);
  },
  async listen() {
    stream = await client.listen({ owner: "ann", durable: "mailer" });
  },
  async read(count) {
    const numbers = [];
    for await (const item of stream) {
      if (numbers.push(item.event?.n) === count) return numbers;
    }
  },
};

console.log("{}");
for await (const line of createInterface({ input: process.stdin })) {
  const [name, parameters] = JSON.parse(line);
  const reply = await functions[name](...parameters).then(
    (value) => ({ value }),
    (error) => ({ error: [error.name, error.code, error.message] }),
  );
  console.log(JSON.stringify(reply));
}
