import { BatchIds } from "./batch-ids.js";
import { refusal, type Strictness } from "./errors.js";
import { Queues } from "./queues.js";
import { Sender } from "./sender.js";
import { Sets } from "./sets.js";
import { NotificationStream, type ListenOptions } from "./stream.js";
import { Subscriptions } from "./subscriptions.js";
import { Transport, type CallOptions, type ChangeOptions, type ClientOptions } from "./transport.js";
import type { Fields, Query, Reply, Schemas } from "./types.js";

/** A client of one gateway. It holds no connection of its own, so it needs no closing. */
export class Client {
  readonly subscriptions: Subscriptions;
  readonly sets: Sets;
  readonly queues: Queues;
  readonly #transport: Transport;
  readonly #sender: Sender;
  readonly #batchIds = new BatchIds();

  constructor(options: ClientOptions) {
    this.#transport = new Transport(options);
    this.#sender = new Sender(this.#transport, options.onSendError);
    this.subscriptions = new Subscriptions(this.#transport);
    this.sets = new Sets(this.#transport);
    this.queues = new Queues(this.#transport);
  }

  /**
   * Publishes an event, an array of events, or JSON or NDJSON text, as one batch.
   *
   * If an event is refused, it throws after the others are published; the error's `results` has the reply.
   */
  async publish(events: object | string, options: Query<"publish"> & ChangeOptions & Strictness = {}) {
    const { signal, idempotencyKey, strict = true, ...query } = options;
    const call = { body: events, query, signal, idempotencyKey, defaultKey: this.#batchIds.next() };
    const { body } = await this.#transport.change<Reply<"publish">>("POST", "/v1/events", call);
    if (strict && body.refused[0]) throw refusal({ ...body.refused[0] }, body.refused_count, body);
    return body;
  }

  /**
   * Copies one event and publishes it in the background, in order with the others of `send`.
   *
   * It resolves once the buffer has room. After a `SendError`, which is about earlier events, this one is
   * still published.
   */
  send(event: object | string): Promise<void> {
    return this.#sender.send(event);
  }

  /** Waits until all earlier events of `send` are confirmed or have failed; may throw a `SendError`. */
  flush(): Promise<void> {
    return this.#sender.flush();
  }

  /** Opens a stream, which has every notification of the events that are published after this resolves. */
  listen<Event = Fields>(options: ListenOptions): Promise<NotificationStream<Event>> {
    return NotificationStream.open(this.#transport, options);
  }

  /** Removes a durable receiver and its notifications. */
  async forget(owner: string, durable: string, options: ChangeOptions = {}): Promise<void> {
    await this.#transport.change("DELETE", "/v1/notifications", { ...options, query: { owner, durable } });
  }

  /** Reports an expression's warnings, match rate and cost, without subscribing. */
  async preview(body: Schemas["PreviewRequest"], options: CallOptions = {}) {
    const call = { ...options, body, hasRules: true };
    return (await this.#transport.send<Reply<"preview">>("POST", "/v1/preview", call)).body;
  }

  /** Shows why an event satisfies an expression or a subscription, or why not. */
  async explain(body: Schemas["ExplainRequest"], options: CallOptions = {}) {
    const call = { ...options, body, hasRules: true };
    return (await this.#transport.send<Reply<"explain">>("POST", "/v1/explain", call)).body;
  }

  /**
   * Returns the places in an event that make an expression match, and excerpts as escaped HTML.
   *
   * `expr` may be the list that a queue item has. The offsets are those of `String.slice`.
   */
  async highlight(
    body: Omit<Schemas["HighlightRequest"], "event"> & { event: object },
    options: CallOptions = {},
  ) {
    const call = { ...options, body, hasRules: true };
    return (await this.#transport.send<Reply<"highlight">>("POST", "/v1/highlight", call)).body;
  }

  /** Returns the token's account, tenant, owner and roles. */
  async whoami(options: CallOptions = {}) {
    return (await this.#transport.send<Reply<"whoami">>("GET", "/v1/whoami", options)).body;
  }

  /** Returns the cluster's state; a named tenant gets its own usage and quotas. */
  async status(options: CallOptions = {}) {
    return (await this.#transport.send<Reply<"status">>("GET", "/v1/status", options)).body;
  }
}
