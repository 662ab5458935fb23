/** The loop that receives from a queue, runs a handler and settles each notification. */

import { PubSubError } from "./errors.js";
import type { Queues } from "./queues.js";
import type { Fields, LeasedItem } from "./types.js";

const WAIT_S = 20;
const DELAY_S_MAX = 300;
const ERROR_LENGTH_MAX = 200;

/** Returning acknowledges the notification; throwing has it delivered again. */
export type Handler<Event = Fields> = (item: LeasedItem<Event>) => unknown;

export interface ConsumeOptions<Event = Fields> {
  /** Stops the loop: running handlers finish, the rest is handed back, and `consume` resolves. */
  signal?: AbortSignal;
  /** How many owners are handled at once: 8 by default. Each owner's notifications are handled in order. */
  concurrency?: number;
  /** How many notifications are leased at once: 100 by default. */
  max?: number;
  /** The length of a lease, which is renewed until its notification is settled: 30 s by default. */
  lease_s?: number;
  /** The delay after a failed attempt, counted from 1. By default 1 s, doubling up to 5 minutes. */
  delay_s?: (attempt: number) => number;
  /** Called when the handler throws, and without `item` when settling or renewing has failed. */
  onError?: (error: unknown, item?: LeasedItem<Event>) => void;
}

interface Failure<Event> {
  item: LeasedItem<Event>;
  error: unknown;
}

export async function consume<Event>(
  queues: Queues,
  name: string,
  handler: Handler<Event>,
  options: ConsumeOptions<Event>,
): Promise<void> {
  const { signal, max, concurrency = 8, lease_s = 30, delay_s = defaultDelayS, onError = logError } = options;
  if (!Number.isInteger(concurrency) || concurrency < 1) {
    throw new RangeError(`\`concurrency\` must be a whole number of at least 1: ${concurrency}`);
  }
  const unsettled = new Set<LeasedItem<Event>[]>();
  let ack: LeasedItem<Event>[] = []; // for the next receive
  let unfinishedCount = 0; // of the owners
  const unsent: LeasedItem<Event>[] = [];
  let acknowledging: Promise<unknown> = Promise.resolve();
  let settling: Promise<void>[] = [];
  let refusal: { error: unknown } | undefined;

  /** One request runs at a time, and the owners that finish meanwhile share the next. */
  function acknowledge(items: LeasedItem<Event>[]): Promise<unknown> {
    if (!unsent.length) {
      const send = () => queues.ack(name, unsent.splice(0));
      acknowledging = acknowledging.then(send, send);
    }
    unsent.push(...items);
    return acknowledging;
  }

  async function handleOwner(items: LeasedItem<Event>[]): Promise<void> {
    const untried = [...items];
    const handled: LeasedItem<Event>[] = [];
    let failure: Failure<Event> | undefined;
    for (let item; !failure && !signal?.aborted && (item = untried.shift());) {
      try {
        await handler(item);
        handled.push(item);
      } catch (error) {
        failure = { item, error };
      }
    }
    // Only the last owner's can wait for the receive: others would wait for a slow handler.
    if (--unfinishedCount === 0 && handled.length === items.length) ack = handled.splice(0);
    settling.push(
      settle(handled, failure, untried)
        .catch((error: unknown) => void (refusal ??= { error }))
        .finally(() => unsettled.delete(items)),
    );
  }

  async function settle(
    handled: LeasedItem<Event>[],
    failure: Failure<Event> | undefined,
    untried: LeasedItem<Event>[],
  ): Promise<void> {
    try {
      if (handled.length) await acknowledge(handled);
      if (failure) {
        const { item, error } = failure;
        await queues.nack(name, [item], { delay_s: delay_s(item.attempt), error: summary(error) });
      }
      if (untried.length) await queues.release(name, untried);
    } catch (error) {
      reportUnsettled(error);
    } finally {
      if (failure) onError(failure.error, failure.item);
    }
  }

  function reportUnsettled(error: unknown): void {
    if (!(error instanceof PubSubError && error.isTemporary)) throw error;
    onError(error); // they come again when their leases end
  }

  function renew(): void {
    queues.extend(name, [...unsettled].flat(), { lease_s }).catch(onError);
  }

  let retryForMs: number | undefined; // limited at first, so that a wrong address is reported
  try {
    while (!signal?.aborted) {
      let items: LeasedItem<Event>[];
      try {
        items = await queues.receive(name, {
          ack,
          max,
          lease_s,
          wait_s: retryForMs ? WAIT_S : 0,
          signal,
          retryForMs,
        });
        ack = [];
        retryForMs = Infinity;
      } catch (error) {
        if (signal?.aborted) return;
        throw error;
      }
      const waiting = byOwner(items);
      for (const group of waiting) unsettled.add(group);
      unfinishedCount = waiting.length;
      settling = [];
      const renewal = setInterval(renew, (lease_s * 1000) / 3);
      const lanes = Array.from({ length: Math.min(concurrency, waiting.length) }, async () => {
        for (let group; !refusal && (group = waiting.shift());) await handleOwner(group);
      });
      await Promise.all(lanes);
      await Promise.all(settling);
      clearInterval(renewal);
      if (refusal) throw refusal.error;
    }
  } finally {
    // An aborted receive may not have arrived.
    if (ack.length) await queues.ack(name, ack).catch(reportUnsettled);
  }
}

function byOwner<Item extends { owner: string }>(items: Item[]): Item[][] {
  const groups = new Map<string, Item[]>();
  for (const item of items) {
    const group = groups.get(item.owner);
    if (group) group.push(item);
    else groups.set(item.owner, [item]);
  }
  return [...groups.values()];
}

function defaultDelayS(attempt: number): number {
  return Math.min(2 ** (attempt - 1), DELAY_S_MAX);
}

function logError(error: unknown): void {
  console.error(error);
}

/** Lone surrogates are replaced, because the gateway refuses them. */
function summary(error: unknown): string {
  return String(error)
    .slice(0, ERROR_LENGTH_MAX)
    .replace(/\p{Surrogate}/gu, "\uFFFD");
}
