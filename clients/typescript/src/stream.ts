/** A stream of notifications that resumes after any disconnection. */

import { noReply, PubSubError } from "./errors.js";
import { Repeats } from "./repeats.js";
import { cancel, serverEvents } from "./sse.js";
import type { CallOptions, Transport } from "./transport.js";
import type { Fields, Gap, Notification, Problem } from "./types.js";

const PATH = "/v1/notifications";
const ACK_DELAY_MS = 1_000;
const ACK_MS_MAX = 5_000;

export type ListenOptions = CallOptions & {
  /** The `cursor` of an earlier stream, to continue after it. */
  cursor?: string | undefined;
} & (
    | {
        owner: string;
        /** The name of a durable receiver, which keeps notifications until they are processed. */
        durable?: string;
        /** How many notifications a durable receiver sends on one connection. */
        window?: number;
        all?: never;
      }
    | {
        /** All owners of the tenant, live only. */ all: true;
        owner?: never;
        durable?: never;
        window?: never;
      }
  );

/** A notification, or the news that some were lost. */
export type StreamItem<Event = Fields> =
  ({ type: "notification" } & Notification<Event>) | ({ type: "gap" } & Gap);

/** Iterate over it once. A notification counts as processed when the loop asks for the next. */
export class NotificationStream<Event = Fields> implements AsyncIterable<StreamItem<Event>> {
  readonly #transport: Transport;
  readonly #options: ListenOptions;
  readonly #closing = new AbortController();
  readonly #repeats = new Repeats();
  readonly #items = this.#read();
  #reader: ReadableStreamDefaultReader<Uint8Array>;
  #cursor: string | undefined;
  #current: string | undefined;
  #acknowledged: string | undefined;
  #ackTimer: ReturnType<typeof setTimeout> | undefined;
  #closed: Promise<void> | undefined;

  /** Use `Client.listen`. */
  static async open<Event>(transport: Transport, options: ListenOptions): Promise<NotificationStream<Event>> {
    return new NotificationStream(transport, options, await connect(transport, options));
  }

  private constructor(
    transport: Transport,
    options: ListenOptions,
    reader: ReadableStreamDefaultReader<Uint8Array>,
  ) {
    this.#transport = transport;
    this.#options = options;
    this.#reader = reader;
    this.#cursor = this.#acknowledged = options.cursor;
    options.signal?.addEventListener("abort", () => void this.close(), { signal: this.#closing.signal });
    if (options.signal?.aborted) void this.close();
  }

  /** The position after the last processed notification. */
  get cursor(): string | undefined {
    return this.#cursor;
  }

  [Symbol.asyncIterator](): AsyncIterator<StreamItem<Event>> {
    return this.#items;
  }

  /** Counts the notification in hand as processed. Call it before a `break`, which looks like a failure. */
  markProcessed(): void {
    this.#cursor = this.#current ?? this.#cursor;
    if (this.#options.durable && this.#cursor !== this.#acknowledged) {
      this.#ackTimer ??= setTimeout(() => void this.#acknowledge(), ACK_DELAY_MS);
    }
  }

  /** Ends the loop, and acknowledges what has been processed. Leaving the loop does the same. */
  close(): Promise<void> {
    this.#closing.abort();
    cancel(this.#reader);
    return (this.#closed ??= this.#acknowledge());
  }

  async *#read(): AsyncGenerator<StreamItem<Event>> {
    const { signal } = this.#closing;
    try {
      for (let failureCount = 0; ; failureCount++) {
        const before = this.#cursor;
        const error = yield* this.#readConnection();
        cancel(this.#reader);
        signal.throwIfAborted();
        const hasProgressed = this.#cursor !== before;
        if (hasProgressed) failureCount = 0;
        if (error || !hasProgressed) {
          await this.#transport.backOff(error ?? this.#interruption(), failureCount, signal);
        }
        this.#reader = await connect(
          this.#transport,
          { ...this.#options, cursor: this.#cursor, signal },
          Infinity,
        );
        signal.throwIfAborted();
        // The connection was lost before its first event, so there is no position to resume from.
        if (!this.#options.durable && this.#cursor === undefined) yield { type: "gap", missed: null };
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      await this.close();
      if (this.#ackTimer !== undefined) await this.#acknowledge(); // processed after `close` was called
    }
  }

  /** Returns why the connection ended, unless it did so normally; throws if reconnecting would not help. */
  async *#readConnection(): AsyncGenerator<StreamItem<Event>, PubSubError | undefined> {
    const { signal } = this.#closing;
    for await (const { event, data, id } of serverEvents(this.#reader)) {
      signal.throwIfAborted();
      if (event === "reconnect") return undefined;
      if (event === "problem") {
        const error = new PubSubError(JSON.parse(data) as Problem);
        if (error.status === 429 || error.status >= 500) return error;
        throw error;
      }
      if (event === "gap") yield { type: "gap", ...(JSON.parse(data) as Gap) };
      const notification = event === "message" ? (JSON.parse(data) as Notification<Event>) : undefined;
      if (notification?.dropped) yield { type: "gap", missed: notification.dropped };
      signal.throwIfAborted();
      this.#current = id;
      if (notification && this.#repeats.add(notification)) yield { type: "notification", ...notification };
      this.markProcessed();
    }
    return this.#interruption();
  }

  #interruption(): PubSubError {
    return noReply(this.#transport.url, "the stream was interrupted");
  }

  async #acknowledge(): Promise<void> {
    clearTimeout(this.#ackTimer);
    this.#ackTimer = undefined;
    const { owner, durable } = this.#options;
    const cursor = this.#cursor;
    if (!durable || cursor === this.#acknowledged) return;
    try {
      await this.#transport.send("POST", `${PATH}/ack`, {
        query: { owner, durable },
        headers: { "last-event-id": cursor },
        signal: AbortSignal.timeout(ACK_MS_MAX),
      });
      this.#acknowledged = cursor;
    } catch {
      // The next acknowledgement or connection covers it. At worst, notifications are repeated.
    }
  }
}

function connect(transport: Transport, options: ListenOptions, retryForMs?: number) {
  const { owner, all, durable, window, cursor, signal } = options;
  const query = { owner, all, durable, window };
  return transport.stream(PATH, { query, headers: { "last-event-id": cursor }, signal, retryForMs });
}
