/** Requests, with their authentication, time limits and retries. */

import { errorOf, noReply, PubSubError } from "./errors.js";
import { parseRules, stringifyRules } from "./numbers.js";

const BACKOFF_MS_MIN = 100;
const BACKOFF_MS_MAX = 5_000;
const TIMER_MS_MAX = 2 ** 31 - 1; // a longer timer would fire at once
/** A connection is suspect after this long without a response, plus its body's time on a very slow link. */
const PATIENCE_MS = 4_000;
const SLOW_LINK_BYTES_PER_MS = 32;
const EVENTS_PATH = "/v1/events";
/** Beyond this many batches that were given up, the oldest are not withdrawn. */
const GIVEN_UP_MAX = 1_024;
const WITHDRAWALS_AT_ONCE = 16;

export interface ClientOptions {
  /** The gateway's address, such as `http://127.0.0.1:8080`. It may end in a proxy's path prefix. */
  url: string;
  /** A token, or a function that is asked for one before each attempt. */
  token: string | (() => string | Promise<string>);
  /** For how long a failed request is tried again: 30 s by default, 0 for never. */
  retryForMs?: number;
  /** How long one attempt may take: 120 s by default. */
  timeoutMs?: number;
  /** Called before each wait for another attempt, also by streams and `consume`, which never give up. */
  onRetry?: (error: PubSubError, delayMs: number) => void;
  /** Gets each event of `send` that fails, and its error. Without it, the next `send` or `flush` throws. */
  onSendError?: (event: unknown, error: unknown) => void;
  /** Replaces the global `fetch`. */
  fetch?: typeof fetch;
}

export interface CallOptions {
  /** Aborts the call, which then rejects with the signal's reason. It may still have been applied. */
  signal?: AbortSignal | undefined;
}

export interface ChangeOptions extends CallOptions {
  /** Identifies the change, so that it is applied once. By default each call has a random one. */
  idempotencyKey?: string | undefined;
}

export interface Call extends ChangeOptions {
  query?: Record<string, string | number | boolean | null | undefined>;
  headers?: Record<string, string | undefined>;
  /** Sent as JSON; a string is sent as it is. */
  body?: object | string;
  /** The body or the response has rules, whose numbers must stay as they were written. */
  hasRules?: boolean;
  retryForMs?: number;
  /** The key of a change whose caller gave none; by default a random one. */
  defaultKey?: string;
  /** How long the gateway may wait on purpose, besides `timeoutMs`. */
  waitMs?: number;
}

export interface Result<T> {
  body: T;
  status: number;
  headers: Headers;
}

interface Exchange extends Call {
  /** Two copies of the request may be under way at once. */
  mayOverlap?: boolean;
  /** Called for each attempt that ends without a response. */
  onUnanswered?: () => void;
}

interface Page<Item> {
  items: Item[];
  next: number | string | null;
}

export class Transport {
  readonly url: string;
  readonly #options: ClientOptions;
  /** The keys of batches that have failed, but may still be on their way. */
  readonly #givenUp: string[] = [];
  #withdrawal: Promise<void> | undefined;

  constructor(options: ClientOptions) {
    if (!/^https?:\/\/[^?#@]+$/i.test(options.url)) {
      throw new TypeError("`url` must be like http://127.0.0.1:8080, without a query or credentials");
    }
    this.url = new URL(options.url).href.replace(/\/+$/, "");
    this.#options = options;
  }

  /** Sends a request that is safe to repeat, and decodes the response. */
  async send<T>(method: string, path: string, call: Exchange): Promise<Result<T>> {
    // Not a receive, for example: each copy would lease items of its own.
    const exchange = { ...call, mayOverlap: method === "GET" || call.idempotencyKey !== undefined };
    const { response, read } = await this.#exchange(method, path, exchange, (opened) => opened.text());
    const { status, headers } = response;
    if (status === 204 || status === 304) return { body: undefined as T, status, headers };
    if (!headers.get("content-type")?.startsWith("application/json")) throw errorOf(response, read);
    return { body: (call.hasRules ? parseRules(read) : JSON.parse(read)) as T, status, headers };
  }

  /** Like `send`, with an `Idempotency-Key` that makes any request safe to repeat. */
  async change<T>(method: string, path: string, call: Call): Promise<Result<T>> {
    // Encoded before any wait, since the caller may go on to change the object.
    const body = typeof call.body === "object" ? json(call.body, call.hasRules) : call.body;
    while (this.#givenUp.length) {
      call.signal?.throwIfAborted();
      this.#withdrawal ??= this.#withdraw().finally(() => (this.#withdrawal = undefined));
      await unlessAborted(this.#withdrawal, call.signal);
    }
    const idempotencyKey = call.idempotencyKey ?? call.defaultKey ?? randomKey();
    let unansweredCount = 0;
    const onUnanswered = () => unansweredCount++;
    try {
      return await this.send(method, path, { ...call, body, idempotencyKey, onUnanswered });
    } catch (error) {
      // A caller with a key of its own may want to send the batch again.
      if (unansweredCount && path === EVENTS_PATH && call.idempotencyKey === undefined) {
        if (this.#givenUp.push(idempotencyKey) > GIVEN_UP_MAX) this.#givenUp.shift();
      }
      throw error;
    }
  }

  /** Yields the items of all pages of a listing. */
  async *pages<Item>(path: string, call: Call): AsyncGenerator<Item> {
    for (let after: Page<Item>["next"] | undefined; after !== null;) {
      const query: Call["query"] = { ...call.query, after };
      const page: Page<Item> = (await this.send<Page<Item>>("GET", path, { ...call, query })).body;
      yield* page.items;
      after = page.next;
    }
  }

  /** Opens a stream of Server-Sent Events. The caller must cancel it; `signal` only covers the opening. */
  async stream(path: string, call: Call): Promise<ReadableStreamDefaultReader<Uint8Array>> {
    const { read } = await this.#exchange("GET", path, call, async (response) => {
      if (response.body && response.headers.get("content-type")?.startsWith("text/event-stream")) {
        return response.body.getReader();
      }
      throw errorOf(response, await response.text());
    });
    return read;
  }

  /** Waits before the attempt that follows `failureCount` failures; throws `error` if that is after `endMs`. */
  async backOff(
    error: PubSubError,
    failureCount: number,
    signal?: AbortSignal,
    endMs = Infinity,
  ): Promise<void> {
    const backoffMs = Math.min(BACKOFF_MS_MIN * 2 ** failureCount, BACKOFF_MS_MAX);
    const delayMs = (error.retryAfterMs ?? 0) + backoffMs * (0.5 + Math.random() / 2);
    if (performance.now() + delayMs > endMs) throw error;
    this.#options.onRetry?.(error, delayMs);
    await sleep(delayMs, signal);
  }

  /**
   * Keeps some batches that were given up from being published later.
   *
   * The kernel goes on sending an aborted request, and `fetch` cannot stop it. So an empty batch uses up its
   * key, and the gateway refuses whichever of the two comes second.
   */
  async #withdraw(): Promise<void> {
    const withdrawals = this.#givenUp.slice(0, WITHDRAWALS_AT_ONCE).map(async (idempotencyKey) => {
      try {
        await this.send("POST", EVENTS_PATH, { body: "[]", idempotencyKey });
      } catch (error) {
        if (!(error instanceof PubSubError) || error.isTemporary) throw error;
      }
      const index = this.#givenUp.indexOf(idempotencyKey);
      if (index >= 0) this.#givenUp.splice(index, 1);
    });
    await Promise.all(withdrawals);
  }

  async #exchange<T>(method: string, path: string, call: Exchange, read: (response: Response) => Promise<T>) {
    const url = this.url + path + queryString(call.query ?? {});
    const body = typeof call.body === "object" ? json(call.body, call.hasRules) : (call.body ?? null);
    const endMs = performance.now() + (call.retryForMs ?? this.#options.retryForMs ?? 30_000);
    const timeoutMs = (this.#options.timeoutMs ?? 120_000) + (call.waitMs ?? 0);
    const send = this.#options.fetch ?? fetch;
    const patienceMs = PATIENCE_MS + (call.waitMs ?? 0) + (body?.length ?? 0) / SLOW_LINK_BYTES_PER_MS;
    for (let failureCount = 0; ; failureCount++) {
      const headers = await this.#headers(call);
      call.signal?.throwIfAborted();
      const attempt = new AbortController();
      const abort = () => {
        attempt.abort(new Error(`nothing within ${timeoutMs} ms`));
      };
      const timer = setTimeout(abort, Math.min(timeoutMs, TIMER_MS_MAX));
      call.signal?.addEventListener("abort", abort);
      let error: PubSubError;
      try {
        const request = (signal: AbortSignal) => send(url, { method, headers, body, signal });
        const response = await (call.mayOverlap
          ? firstResponse(request, attempt.signal, patienceMs, endMs)
          : request(attempt.signal));
        if (response.ok || response.status === 304) return { response, read: await read(response) };
        error = errorOf(response, await response.text());
      } catch (cause) {
        call.onUnanswered?.();
        call.signal?.throwIfAborted();
        error = cause instanceof PubSubError ? cause : noReply(this.url, cause);
      } finally {
        clearTimeout(timer);
        call.signal?.removeEventListener("abort", abort);
      }
      if (!error.isTemporary) throw error;
      await this.backOff(error, failureCount, call.signal, endMs);
    }
  }

  async #headers(call: Call): Promise<Headers> {
    const given = this.#options.token;
    const token: unknown = typeof given === "function" ? await given() : given;
    // Checked here, because the error of `Headers` would quote it.
    if (typeof token !== "string" || !/^[!-~]+$/.test(token.trim())) {
      throw new TypeError("`token` is missing or malformed. Get one with `pubsub-cluster login --token`.");
    }
    const headers = new Headers({ authorization: `Bearer ${token.trim()}` });
    if (call.body !== undefined) headers.set("content-type", "application/json");
    for (const [name, value] of Object.entries({ ...call.headers, "idempotency-key": call.idempotencyKey })) {
      if (value !== undefined) headers.set(name, value);
    }
    return headers;
  }
}

/**
 * Makes a request, and a copy on another connection after `patienceMs`, which doubles, until `endMs`.
 *
 * `fetch` does not show whether a silent connection is slow or dead, so the original goes on meanwhile.
 */
async function firstResponse(
  request: (signal: AbortSignal) => Promise<Response>,
  signal: AbortSignal,
  patienceMs: number,
  endMs: number,
): Promise<Response> {
  const original = new AbortController();
  let copy: AbortController | undefined;
  let timer: ReturnType<typeof setTimeout> | undefined;
  signal.addEventListener("abort", () => {
    original.abort(signal.reason);
    copy?.abort(signal.reason);
  });
  const copied = new Promise<Response>((resolve) => {
    const copyAfter = (delayMs: number) => {
      if (performance.now() + delayMs > endMs) return;
      timer = setTimeout(sendCopy, Math.min(delayMs, TIMER_MS_MAX), delayMs);
    };
    const sendCopy = (delayMs: number) => {
      copy?.abort();
      copy = new AbortController();
      request(copy.signal).then(
        (response) => {
          // Otherwise the original is still running, or may yet fare better.
          if (response.status < 500 && !response.headers.has("retry-after")) resolve(response);
        },
        () => undefined,
      );
      copyAfter(2 * delayMs);
    };
    copyAfter(patienceMs);
  });
  let first: { response: Response; isCopy: boolean } | undefined;
  try {
    first = await Promise.race([
      request(original.signal).then((response) => ({ response, isCopy: false })),
      copied.then((response) => ({ response, isCopy: true })),
    ]);
    return first.response;
  } finally {
    clearTimeout(timer);
    (first?.isCopy ? original : copy)?.abort();
  }
}

/** Waits for work that other calls share, and that therefore goes on after an abort. */
function unlessAborted(work: Promise<void>, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const abort = () => {
      reject(signal?.reason as Error);
    };
    signal?.addEventListener("abort", abort);
    void work.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}

/** Encodes an id or name as one segment of a path. */
export function segment(name: string): string {
  // `fetch` resolves dots even if they are percent-encoded, and would send the request to another route.
  if (typeof name !== "string" || /^\.{0,2}$/.test(name)) {
    throw new TypeError(
      `an id or name must be a string other than "", "." and "..": ${JSON.stringify(name)}`,
    );
  }
  return encodeURIComponent(name);
}

/** Refuses a Buffer, Map, Promise and the like, which would become an object without their content. */
export function json(body: object, hasRules = false): string {
  const kind = Object.prototype.toString.call(body);
  if (kind !== "[object Object]" && kind !== "[object Array]") {
    throw new TypeError(`${kind} cannot be sent. Pass a plain object, an array or JSON text.`);
  }
  return hasRules ? stringifyRules(body) : JSON.stringify(body);
}

function queryString(query: NonNullable<Call["query"]>): string {
  const pairs = Object.entries(query).flatMap(([name, value]) =>
    value === undefined || value === null ? [] : [`${name}=${encodeURIComponent(value)}`],
  );
  return pairs.length ? `?${pairs.join("&")}` : "";
}

/** `crypto.randomUUID` is missing from pages that are served over plain HTTP. */
function randomKey(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

async function sleep(delayMs: number, signal?: AbortSignal): Promise<void> {
  signal?.throwIfAborted();
  await new Promise<void>((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, Math.min(delayMs, TIMER_MS_MAX));
    signal?.addEventListener("abort", wake);
  });
  signal?.throwIfAborted();
}
