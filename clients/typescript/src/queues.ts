import { consume, type ConsumeOptions, type Handler } from "./consume.js";
import { segment, type CallOptions, type ChangeOptions, type Transport } from "./transport.js";
import type { Fields, LeasedItem, QueueItem, Reply, Schemas } from "./types.js";

type Leases = readonly Pick<LeasedItem, "receipt">[];
type Settling<Request> = Omit<Request, "receipts"> & CallOptions;
type ReceiveOptions = Omit<Schemas["ReceiveRequest"], "ack"> & CallOptions & { retryForMs?: number };
type Received<Event> = LeasedItem<Event>[] & { acknowledged?: Reply<"ack"> };
type DeadLetterOptions = Schemas["DeadLetterSelection"] & ChangeOptions;

const HANDED_BACK_MAX = 100_000; // receipts; several times what one receive returns

/** Queues store the notifications of many owners until they are acknowledged. */
export class Queues {
  readonly #transport: Transport;
  /** The latest receipts that were nacked or released. A redelivery has another receipt. */
  readonly #handedBack = new Set<string>();

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Creates a queue, or changes the settings that are given. `null` resets one to its default. */
  async put(name: string, settings: Schemas["SettingsChange"] = {}, options: ChangeOptions = {}) {
    return (
      await this.#transport.change<Reply<"put_queue">>("PUT", path(name), { ...options, body: settings })
    ).body;
  }

  /** Returns a queue's settings and figures. */
  async get(name: string, options: CallOptions = {}) {
    return (await this.#transport.send<Reply<"get_queue">>("GET", path(name), options)).body;
  }

  /** Returns the queues that the token may see. */
  async list(options: CallOptions = {}) {
    return (await this.#transport.send<Reply<"list_queues">>("GET", "/v1/queues", options)).body.items;
  }

  /** Deletes a queue and its notifications. */
  async delete(name: string, options: ChangeOptions = {}): Promise<void> {
    await this.#transport.change("DELETE", path(name), options);
  }

  /** Calls `handler` for each notification and settles it, until `signal` aborts or the cluster refuses. */
  consume<Event = Fields>(
    name: string,
    handler: Handler<Event>,
    options: ConsumeOptions<Event> = {},
  ): Promise<void> {
    return consume(this, name, handler, options);
  }

  /**
   * Leases notifications. Their owners get no others until these are settled or their leases end.
   * The items in `ack` are acknowledged first, and the result has their counts in `acknowledged`.
   * Those that this client has passed to `nack` or `release` are left out.
   */
  async receive<Event = Fields>(
    name: string,
    { ack, ...options }: ReceiveOptions & { ack?: Leases | null } = {},
  ): Promise<Received<Event>> {
    if (!ack?.length) return this.#receive(name, options);
    const receipts = ack.map((item) => item.receipt).filter((receipt) => !this.#handedBack.has(receipt));
    if (!receipts.length) {
      const acknowledged = { settled: 0, late: 0 };
      return Object.assign(await this.#receive<Event>(name, options), { acknowledged });
    }
    return this.#receive(name, { ...options, ack: receipts });
  }

  /** Removes notifications that have been handled. */
  ack(name: string, items: Leases, options: CallOptions = {}) {
    return this.#settle(name, "/ack", items, options);
  }

  /** Reports failed deliveries. Each is repeated after `delay_s`, or becomes a dead letter. */
  nack(name: string, items: Leases, options: Settling<Schemas["NackRequest"]> = {}) {
    return this.#handBack(name, "/nack", items, options);
  }

  /** Hands back notifications that were not tried, without using up an attempt. */
  release(name: string, items: Leases, options: Settling<Schemas["ReleaseRequest"]> = {}) {
    return this.#handBack(name, "/release", items, options);
  }

  /** Lets leases end `lease_s` from now. */
  extend(name: string, items: Leases, options: Settling<Schemas["ExtendRequest"]> = {}) {
    return this.#settle(name, "/extend", items, options);
  }

  /** Yields the waiting notifications of one `owner` or of all, oldest first, without leasing them. */
  async *waiting<Event = Fields>(
    name: string,
    { owner, ...options }: CallOptions & { owner?: string } = {},
  ): AsyncGenerator<QueueItem<Event>> {
    yield* this.#transport.pages<QueueItem<Event>>(path(name, "/waiting"), { ...options, query: { owner } });
  }

  /** Yields the open alarms of a queue with `notify_cleared`, of one `owner` or of all. */
  async *active(
    name: string,
    { owner, ...options }: CallOptions & { owner?: string } = {},
  ): AsyncGenerator<Schemas["Alarm"]> {
    yield* this.#transport.pages<Schemas["Alarm"]>(path(name, "/active"), { ...options, query: { owner } });
  }

  /** Makes dead letters of the waiting notifications in `sequences`; returns their number. */
  skip(name: string, options: Schemas["SkipRequest"] & ChangeOptions): Promise<number> {
    return this.#changeCounted(name, "/skip", options);
  }

  /** Deletes the waiting notifications of one `owner`, or of `all_owners`; returns their number. */
  discard(name: string, options: Schemas["DiscardRequest"] & ChangeOptions): Promise<number> {
    return this.#changeCounted(name, "/discard", options);
  }

  /** Yields all dead letters, oldest first. */
  async *deadLetters<Event = Fields>(
    name: string,
    options: CallOptions = {},
  ): AsyncGenerator<QueueItem<Event>> {
    yield* this.#transport.pages<QueueItem<Event>>(path(name, "/dead"), options);
  }

  /** Queues the dead letters in `sequences` again, or all of them; returns their number. */
  replay(name: string, options: DeadLetterOptions = {}): Promise<number> {
    return this.#changeCounted(name, "/replay", options);
  }

  /** Deletes the dead letters in `sequences`, or all of them; returns their number. */
  purge(name: string, options: DeadLetterOptions = {}): Promise<number> {
    return this.#changeCounted(name, "/purge", options);
  }

  /** Replaces a webhook's secret, and returns the new one. */
  async rotateSecret(name: string, options: ChangeOptions = {}): Promise<string> {
    const route = path(name, "/rotate-secret");
    return (await this.#transport.change<Reply<"rotate_secret">>("POST", route, options)).body.secret;
  }

  /** Ends a queue's suspension and all retry delays. */
  async resume(name: string, options: CallOptions = {}) {
    return (await this.#transport.send<Reply<"resume">>("POST", path(name, "/resume"), options)).body;
  }

  async #receive<Event>(name: string, { signal, retryForMs, ...body }: ReceiveOptions & { ack?: string[] }) {
    type Body = Omit<Reply<"receive">, "items"> & { items: LeasedItem<Event>[] };
    const call = { body, signal, retryForMs, waitMs: (body.wait_s ?? 0) * 1000 };
    const { items, acknowledged } = (await this.#transport.send<Body>("POST", path(name, "/receive"), call))
      .body;
    return acknowledged ? Object.assign(items, { acknowledged }) : items;
  }

  async #handBack(name: string, action: string, items: Leases, options: CallOptions) {
    // First: if the request fails, they must still not be acknowledged.
    for (const { receipt } of items) this.#handedBack.add(receipt);
    for (const oldest of this.#handedBack) {
      if (this.#handedBack.size <= HANDED_BACK_MAX) break;
      this.#handedBack.delete(oldest);
    }
    return this.#settle(name, action, items, options);
  }

  async #settle(name: string, action: string, items: Leases, { signal, ...fields }: CallOptions) {
    const body = { ...fields, receipts: items.map((item) => item.receipt) };
    return (await this.#transport.send<Reply<"ack">>("POST", path(name, action), { body, signal })).body;
  }

  async #changeCounted(name: string, action: string, options: ChangeOptions) {
    // An array would be read as options without `sequences`, which means all.
    if (Array.isArray(options)) throw new TypeError("name the notifications as { sequences: [...] }");
    const { signal, idempotencyKey, ...body } = options;
    const call = { body, signal, idempotencyKey };
    return (await this.#transport.change<Reply<"purge">>("POST", path(name, action), call)).body.count;
  }
}

function path(name: string, action = ""): string {
  return `/v1/queues/${segment(name)}${action}`;
}
