import type { Notification } from "./types.js";

const KEYS_MAX = 65_536;

/** Recognises the latest notifications when a restart of the cluster or a publisher's retry repeats them. */
export class Repeats {
  #recent = new Set<string>();
  #older = new Set<string>();

  /** Remembers a notification, and returns whether it is new. */
  add({ owner, publisher, batch_id, event_index, event }: Notification<unknown>): boolean {
    // The cluster forgets a batch id in time, and a publisher may then use it for another event.
    const key = JSON.stringify([owner, publisher, batch_id, event_index, fnv1a(JSON.stringify(event))]);
    if (this.#recent.has(key) || this.#older.has(key)) return false;
    if (this.#recent.size >= KEYS_MAX) [this.#older, this.#recent] = [this.#recent, new Set()];
    this.#recent.add(key);
    return true;
  }
}

function fnv1a(text: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  return hash;
}
