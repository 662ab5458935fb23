// Requests to the gateway. Paths are relative, so the console also works under a proxy's prefix.

import { errorNotice, fill, problem } from "./dom.js";

const READ_TIMEOUT_MS = 10_000;
const WRITE_TIMEOUT_MS = 45_000;
// The parts of the cluster's remedies that only a program, a file or a command can follow.
const FOR_PROGRAMS = [
  /; (?:in Python|of a Python condition|the option is),? .*(?=\.$)/,
  / In YAML, .*/,
  /The fields are: [^.]*\./,
  /The queue keeps its other settings.*/,
  /, or reset them: .*(?=\.$)/,
];

/** The tab's token, and callbacks for its rejection and for the state of the connection. */
export const session = {
  get token() {
    return sessionStorage.getItem("token");
  },
  set token(value) {
    sessionStorage.setItem("token", value);
  },
  onRejected() {},
  onConnection() {},
};

export function get(path, params = {}, signal) {
  return send("GET", `${path}?${new URLSearchParams(params)}`, undefined, signal);
}

/** Resolve to the response's JSON, or reject with an error that has the problem's members. */
export async function send(method, path, body, signal, headers = {}) {
  const timeout = AbortSignal.timeout(method === "GET" ? READ_TIMEOUT_MS : WRITE_TIMEOUT_MS);
  let response, result;
  try {
    response = await fetch(path, {
      method,
      headers: {
        Authorization: `Bearer ${session.token ?? ""}`,
        "Content-Type": "application/json",
        ...headers,
      },
      body: JSON.stringify(body),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    result = response.status === 204 ? {} : await response.json();
  } catch {
    response = null;
    result = {
      code: "no_reply",
      condition: "the cluster did not respond",
      remedy: "Check that it is running.",
    };
  }
  signal?.throwIfAborted();
  session.onConnection(result.code !== "no_reply");
  if (response?.ok) return result;
  const error = Object.assign(new Error(result.condition), result);
  for (const part of FOR_PROGRAMS) error.remedy &&= error.remedy.replace(part, "");
  if (error.status === 401 && path !== "v1/login") session.onRejected(error);
  throw error;
}

export const randomId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) => byte.toString(16).padStart(2, "0")).join("");

/** Return a `send` for a change that the user may repeat after a lost reply, and that then happens once. */
export function repeatableSend() {
  let unanswered, key;
  return async (method, path, body, headers = {}) => {
    const request = JSON.stringify([method, path, body]);
    if (request !== unanswered) [unanswered, key] = [request, randomId()];
    try {
      const result = await send(method, path, body, null, { ...headers, "Idempotency-Key": key });
      unanswered = undefined;
      return result;
    } catch (error) {
      const isInProgress = error.status === 409 && error.retry_after_s;
      if (error.code !== "no_reply" && !isInProgress) throw error;
      throw problem("the cluster has not confirmed this change", "Try again. It will not be made twice.");
    }
  };
}

/** Repeat `step` while the tab is visible. Errors appear in `problems`, except that of the disconnected banner. */
export async function poll(signal, intervalMs, problems, step, { whenHidden = false } = {}) {
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    try {
      if (isFirst || whenHidden || !document.hidden) await step();
      problems?.replaceChildren();
    } catch (error) {
      if (problems && error.code !== "no_reply") fill(problems, errorNotice(error));
    }
    await pause(intervalMs);
  }
}

export function pause(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Wrap `task(signal, ...args)` so that each call cancels the previous one. Errors appear in `problems`. */
export function latestOnly(viewSignal, problems, task) {
  let previous;
  return async (...args) => {
    previous?.abort();
    previous = new AbortController();
    const signal = AbortSignal.any([viewSignal, previous.signal]);
    try {
      await task(signal, ...args);
    } catch (error) {
      if (!signal.aborted) fill(problems, errorNotice(error));
    }
  };
}
