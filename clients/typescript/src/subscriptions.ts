import { refusal, type Strictness } from "./errors.js";
import { refuseRounded } from "./numbers.js";
import { sendable } from "./rules.js";
import { segment, type CallOptions, type ChangeOptions, type Transport } from "./transport.js";
import type { Body, Query, Reply, Rule, Subscription } from "./types.js";

const PATH = "/v1/subscriptions";

/** With the `etag` of the subscription's current revision, for `Conditions`. */
export type Tagged<T> = T & { etag: string };

/** A change whose condition does not hold fails with the code `precondition_failed`. */
export interface Conditions {
  /** Only if the subscription still has this `etag`; `*`: only if it exists. */
  ifMatch?: string;
  /** Only if it has another `etag`; `*`: only if it does not exist. */
  ifNoneMatch?: string;
}

type Change = Conditions & ChangeOptions;

export class Subscriptions {
  readonly #transport: Transport;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Returns a subscription; with `ifNoneMatch`, null if it still has that `etag`. */
  get(id: string, options?: CallOptions & { ifNoneMatch?: never }): Promise<Tagged<Subscription>>;
  get(id: string, options: CallOptions & Conditions): Promise<Tagged<Subscription> | null>;
  async get(id: string, options: CallOptions & Conditions = {}): Promise<Tagged<Subscription> | null> {
    const result = await this.#transport.send<Subscription>("GET", path(id), conditional(options));
    return result.status === 304 ? null : tagged(result.body);
  }

  /** Creates a subscription, or replaces all of it but its owner. It takes what `get` and `patch` return. */
  async put(id: string, rule: Rule, options: Query<"put_subscription"> & Change = {}) {
    const query = { retained: options.retained, set: options.set };
    const call = { ...conditional(options), query, body: sendable(rule) };
    const result = await this.#transport.change<Reply<"put_subscription">>("PUT", path(id), call);
    return { ...tagged(result.body), created: result.status === 201 };
  }

  /** Changes the given fields. Null clears one, and `metadata` is merged in the same way. */
  async patch(id: string, changes: Body<"patch_subscription">, options: Change = {}) {
    refuseRounded("expr", changes.expr);
    refuseRounded("clear_when", changes.clear_when);
    const call = { ...conditional(options), body: changes };
    return tagged((await this.#transport.change<Reply<"patch_subscription">>("PATCH", path(id), call)).body);
  }

  /** Keeps a subscription from matching. */
  pause(id: string, options: Change = {}) {
    return this.patch(id, { enabled: false }, options);
  }

  /** Lets a paused subscription match again. */
  resume(id: string, options: Change = {}) {
    return this.patch(id, { enabled: true }, options);
  }

  /** Removes a subscription. */
  async delete(id: string, options: Change = {}): Promise<void> {
    await this.#transport.change("DELETE", path(id), conditional(options));
  }

  /** Yields all subscriptions, or those of one `owner`, oldest first. `limit` is the size of a page. */
  async *list(options: Omit<Query<"list_subscriptions">, "after"> & CallOptions = {}) {
    const { signal, ...query } = options;
    for await (const found of this.#transport.pages<Subscription>(PATH, { query, signal, hasRules: true })) {
      yield tagged(found);
    }
  }

  /** Removes all subscriptions of an owner, and returns their number. `discard` also empties their queues. */
  async deleteByOwner(owner: string, options: ChangeOptions & { discard?: boolean } = {}): Promise<number> {
    const { discard, ...rest } = options;
    const call = { ...rest, query: discard ? { owner, discard } : { owner } };
    return (await this.#transport.change<Reply<"delete_subscriptions">>("DELETE", PATH, call)).body.removed;
  }

  /** Removes all that the cluster has of an owner, including dead letters and their own queues. */
  async eraseOwner(owner: string, options: ChangeOptions = {}) {
    const call = { ...options, query: { owner, erase: true } };
    return (await this.#transport.change<Required<Reply<"delete_subscriptions">>>("DELETE", PATH, call)).body;
  }

  /** Removes all expired subscriptions, or those of one `owner`, and returns their number. */
  async deleteExpired(options: ChangeOptions & { owner?: string } = {}): Promise<number> {
    const { owner, ...rest } = options;
    const call = { ...rest, query: { owner, expired: true } };
    return (await this.#transport.change<Reply<"delete_subscriptions">>("DELETE", PATH, call)).body.removed;
  }

  /** Creates many subscriptions, from rules or a file's text. It throws for a refused one, as `publish` does. */
  async load(
    rules: readonly Rule[] | string,
    options: Query<"load_subscriptions"> & ChangeOptions & Strictness = {},
  ) {
    const { signal, idempotencyKey, strict = true, ...query } = options;
    const call = {
      body: typeof rules === "string" ? rules : rules.map(sendable),
      hasRules: true,
      query,
      signal,
      idempotencyKey,
    };
    const { body } = await this.#transport.change<Reply<"load_subscriptions">>("POST", PATH, call);
    if (strict && body.errors[0]) throw refusal({ ...body.errors[0] }, body.refused, body);
    return body;
  }
}

function path(id: string): string {
  return `${PATH}/${segment(id)}`;
}

function conditional({ ifMatch, ifNoneMatch, signal, idempotencyKey }: Change) {
  return {
    headers: { "if-match": ifMatch, "if-none-match": ifNoneMatch },
    signal,
    idempotencyKey,
    hasRules: true,
  };
}

/** The `ETag` header is not used: a compressing proxy changes it, and `If-Match` would then never fit. */
function tagged<T extends { revision: number }>(body: T): Tagged<T> {
  return { ...body, etag: `"${body.revision}"` };
}
