/** Gathers single events into batches. One batch is in flight at a time, which keeps their order. */

import { BatchIds } from "./batch-ids.js";
import { PubSubError } from "./errors.js";
import { json, type ClientOptions, type Transport } from "./transport.js";
import type { Reply } from "./types.js";

/** A reply lists no more refusals than this, and each must be traced to its event. */
const BATCH_EVENTS_MAX = 1_000;
const BATCH_CHARACTERS_MAX = 1 << 19;
/** The statuses of a batch that one of its events may be to blame for. */
const SPLIT_STATUSES = [400, 413, 422];

/** Events of `send` have failed, and there is no `onSendError`. `cause` is the error of the first. */
export class SendError extends Error {
  override readonly name = "SendError";

  constructor(
    /** The first event that failed. */
    readonly event: unknown,
    readonly failedCount: number,
    cause: unknown,
  ) {
    super(`${failedCount} of the events given to send failed; the first: ${String(cause)}`, { cause });
  }
}

/** The part of Node.js's `process` that is needed; browsers have none. */
interface Exiting {
  on?: (name: "exit", listener: () => void) => unknown;
  off?: (name: "exit", listener: () => void) => unknown;
}
const { process } = globalThis as { process?: Exiting };
const unconfirmed = new Set<Sender>();

function warnAtExit(): void {
  const count = [...unconfirmed].reduce((sum, sender) => sum + sender.unconfirmedCount, 0);
  console.warn(`${count} of the events given to send were not confirmed. Await flush() before exiting.`);
}

export class Sender {
  readonly #transport: Transport;
  readonly #batchIds = new BatchIds();
  readonly #onError: ClientOptions["onSendError"];
  readonly #waiting: string[] = [];
  #waitingCharacters = 0;
  #acceptedCount = 0;
  #finishedCount = 0;
  #isRunning = false;
  #sleepers: (() => void)[] = [];
  #failure: { event: unknown; cause: unknown; count: number } | undefined;

  constructor(transport: Transport, onError: ClientOptions["onSendError"]) {
    this.#transport = transport;
    this.#onError = onError;
  }

  /** Events that are pending, or whose failure has not been thrown yet. */
  get unconfirmedCount(): number {
    return this.#acceptedCount - this.#finishedCount + (this.#failure?.count ?? 0);
  }

  async send(event: object | string): Promise<void> {
    const text = textOf(event);
    this.#waiting.push(text);
    this.#waitingCharacters += text.length;
    this.#acceptedCount++;
    if (!this.#isRunning) void this.#run();
    while (this.#waiting.length >= BATCH_EVENTS_MAX || this.#waitingCharacters >= BATCH_CHARACTERS_MAX) {
      await this.#progress();
    }
    this.#throwFailure();
  }

  async flush(): Promise<void> {
    const count = this.#acceptedCount;
    while (this.#finishedCount < count) await this.#progress();
    this.#throwFailure();
  }

  #progress(): Promise<void> {
    return new Promise((resolve) => this.#sleepers.push(resolve));
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    this.#watchExit();
    while (this.#waiting.length) {
      const batch = this.#take();
      await this.#publish(batch);
      this.#finishedCount += batch.length;
      // They continue after the next batch is taken, and so find room.
      for (const wake of this.#sleepers.splice(0)) wake();
    }
    this.#isRunning = false;
    this.#watchExit();
  }

  #take(): string[] {
    let [count, characters] = [0, 0];
    for (const text of this.#waiting) {
      if (count === BATCH_EVENTS_MAX || characters >= BATCH_CHARACTERS_MAX) break;
      count++;
      characters += text.length;
    }
    this.#waitingCharacters -= characters;
    return this.#waiting.splice(0, count);
  }

  /** Publishes a batch, halving it until a refusal belongs to one event. It never throws. */
  async #publish(batch: string[]): Promise<void> {
    try {
      const defaultKey = this.#batchIds.next();
      const call = { body: `[${batch.join(",")}]`, query: { answer: "none" }, defaultKey };
      const { body } = await this.#transport.change<Reply<"publish">>("POST", "/v1/events", call);
      for (const refusal of body.refused) {
        this.#fail(batch[refusal.index] ?? "null", new PubSubError({ ...refusal }));
      }
    } catch (error) {
      const middle = batch.length >> 1;
      if (middle && error instanceof PubSubError && SPLIT_STATUSES.includes(error.status)) {
        await this.#publish(batch.slice(0, middle));
        await this.#publish(batch.slice(middle));
      } else {
        for (const text of batch) this.#fail(text, error);
      }
    }
  }

  #fail(text: string, error: unknown): void {
    const event: unknown = JSON.parse(text);
    let cause = error;
    try {
      if (this.#onError) {
        this.#onError(event, error);
        return;
      }
    } catch (thrown) {
      cause = thrown;
    }
    this.#failure ??= { event, cause, count: 0 };
    this.#failure.count++;
  }

  #throwFailure(): void {
    const failure = this.#failure;
    if (!failure) return;
    this.#failure = undefined;
    this.#watchExit();
    throw new SendError(failure.event, failure.count, failure.cause);
  }

  /** Requests keep Node.js running, but not after `process.exit` or an uncaught exception. */
  #watchExit(): void {
    if (this.unconfirmedCount) {
      if (!unconfirmed.size) process?.on?.("exit", warnAtExit);
      unconfirmed.add(this);
    } else if (unconfirmed.delete(this) && !unconfirmed.size) {
      process?.off?.("exit", warnAtExit);
    }
  }
}

/** Returns the JSON of exactly one object; anything else would shift its neighbours in a batch. */
function textOf(event: object | string): string {
  if (typeof event === "string") JSON.parse(event);
  const text = typeof event === "string" ? event.trim() : json(event);
  if (!text.startsWith("{")) throw new TypeError("`send` takes one event. Use `publish` for a batch.");
  return text;
}
