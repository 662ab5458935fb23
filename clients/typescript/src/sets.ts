import { sendable } from "./rules.js";
import { segment, type CallOptions, type ChangeOptions, type Transport } from "./transport.js";
import type { Query, QueueSettings, Reply, Rule } from "./types.js";

/** A set is a named group of subscriptions that changes as a whole. */
export class Sets {
  readonly #transport: Transport;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Makes a set equal to `rules` in one atomic change, and returns the plan. `dry_run` only returns it. */
  async apply(
    name: string,
    content: { rules: readonly Rule[]; queues?: Record<string, QueueSettings> },
    options: Query<"apply_set"> & ChangeOptions = {},
  ) {
    const { signal, idempotencyKey, ...query } = options;
    const call = {
      body: { ...content, rules: content.rules.map(sendable) },
      hasRules: true,
      query,
      signal,
      idempotencyKey,
    };
    return (await this.#transport.change<Reply<"apply_set">>("PUT", path(name), call)).body;
  }

  /** Returns the ids in a set. */
  async get(name: string, options: CallOptions = {}) {
    return (await this.#transport.send<Reply<"get_set">>("GET", path(name), options)).body;
  }

  /** Returns the sets that the token may see. */
  async list(options: CallOptions = {}) {
    return (await this.#transport.send<Reply<"list_sets">>("GET", "/v1/sets", options)).body.items;
  }

  /** Removes a set and its subscriptions. Its queues stay. */
  async delete(name: string, options: ChangeOptions = {}) {
    return (await this.#transport.change<Reply<"delete_set">>("DELETE", path(name), options)).body;
  }
}

function path(name: string): string {
  return `/v1/sets/${segment(name)}`;
}
