import type { Problem, Reply } from "./types.js";

/** A request has failed. Branch on `code`; the message may change. */
export class PubSubError extends Error {
  override readonly name = "PubSubError";
  /** The cluster's error code, `no_reply` if none arrived, or `bad_response` if it was not the gateway's. */
  readonly code: string;
  /** The HTTP status; 0 without a response. */
  readonly status: number;
  /** If `publish` or `load` has refused some items and handled the others: its whole reply. */
  results?: Reply<"publish"> | Reply<"load_subscriptions">;

  constructor(
    readonly problem: Problem,
    /** The `Retry-After` header. */
    readonly retryAfterMs?: number,
    options?: ErrorOptions,
  ) {
    super(problem.detail, options);
    this.code = problem.code;
    this.status = problem.status;
  }

  /** Whether the same request may succeed later. */
  get isTemporary(): boolean {
    if (this.results) return false; // a repeat would apply the other items again
    // With `Retry-After`, 409 means that an earlier attempt is still running.
    const isRunning = this.status === 409 && this.retryAfterMs !== undefined;
    return isRunning || [0, 408, 429, 502, 503, 504].includes(this.status);
  }
}

/** Options of a call that takes many items. */
export interface Strictness {
  /** With false, refused items are only listed in the result, unless none is valid. */
  strict?: boolean;
}

/** The error for a reply that lists refused items: that of the first, with the whole reply. */
export function refusal(first: Problem, count: number, results: NonNullable<PubSubError["results"]>) {
  const detail = `${count} refused, and the others have taken effect; at index ${String(first.index)}: ${first.detail}`;
  return Object.assign(new PubSubError({ ...first, detail }), { results });
}

/** The error for a connection that failed or fell silent. */
export function noReply(url: string, cause: unknown): PubSubError {
  const reason = cause instanceof Error && cause.cause instanceof Error ? cause.cause : cause;
  const detail =
    `no reply from ${url} (${String(reason)}); the request may have been applied. ` +
    "Check the URL and, in a browser, that the cluster's `cors_allow` has the page's origin.";
  return new PubSubError({ title: "No reply", status: 0, code: "no_reply", detail }, undefined, { cause });
}

/** The error for a response that is not the expected one, perhaps from a proxy. */
export function errorOf(response: Response, text: string): PubSubError {
  const { status, statusText: title, headers } = response;
  const retryAfterMs = delayMs(headers.get("retry-after") ?? "");
  if (headers.get("content-type")?.startsWith("application/problem+json")) {
    return new PubSubError(JSON.parse(text) as Problem, retryAfterMs);
  }
  const detail = `unexpected response ${status} from ${response.url}: ${JSON.stringify(text.slice(0, 200))}`;
  return new PubSubError({ title, status, code: "bad_response", detail }, retryAfterMs);
}

function delayMs(retryAfter: string): number | undefined {
  const ms = /^\d+$/.test(retryAfter) ? Number(retryAfter) * 1000 : Date.parse(retryAfter) - Date.now();
  return Number.isNaN(ms) ? undefined : Math.max(0, ms);
}
