import type { Problem } from "./types.js";

/** A request has failed. Branch on `code`; the message may change. */
export class PubSubError extends Error {
  override readonly name = "PubSubError";
  /** The cluster's error code, `no_reply` if none arrived, or `bad_response` if it was not the gateway's. */
  readonly code: string;
  /** The HTTP status; 0 without a response. */
  readonly status: number;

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
    // With `Retry-After`, 409 means that an earlier attempt is still running.
    const isRunning = this.status === 409 && this.retryAfterMs !== undefined;
    return isRunning || [0, 408, 429, 502, 503, 504].includes(this.status);
  }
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
