/** Counted idempotency keys for batches. The cluster remembers these much longer than random ones. */
export class BatchIds {
  #prefix: string | undefined; // made at first use: some runtimes have no randomness while modules load
  #count = 0;

  next(): string {
    this.#prefix ??= Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) =>
      byte.toString(16).padStart(2, "0"),
    ).join("");
    return `b-${this.#prefix}-${String(++this.#count)}`;
  }
}
