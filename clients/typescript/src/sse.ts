/** Reads Server-Sent Events. `EventSource` cannot send a token. */

/** Three of the gateway's keep-alive intervals. */
const SILENCE_MS_MAX = 45_000;

export interface ServerEvent {
  event: string;
  data: string;
  id?: string;
}

/** Yields the complete events, until the stream ends, fails or falls silent. Lines end in LF or CRLF. */
export async function* serverEvents(
  reader: ReadableStreamDefaultReader<Uint8Array>,
): AsyncGenerator<ServerEvent> {
  const decoder = new TextDecoder();
  let unfinished = "";
  let fields: Partial<ServerEvent> = {};
  for (let chunk; (chunk = await nextChunk(reader));) {
    const lines = decoder.decode(chunk, { stream: true }).split("\n");
    lines[0] = unfinished + (lines[0] ?? "");
    unfinished = lines.pop() ?? "";
    for (const ended of lines) {
      const line = ended.endsWith("\r") ? ended.slice(0, -1) : ended;
      const [prefix = "", name] = /^(event|data|id): ?/.exec(line) ?? [];
      const value = line.slice(prefix.length);
      if (name === "data") {
        fields.data = fields.data === undefined ? value : `${fields.data}\n${value}`;
      } else if (name === "event" || name === "id") {
        fields[name] = value;
      } else if (!line) {
        if (fields.data !== undefined) yield { event: "message", ...fields, data: fields.data };
        fields = {};
      }
    }
  }
}

/** Closes the connection, which ends `serverEvents`. */
export function cancel(reader: ReadableStreamDefaultReader): void {
  reader.cancel().catch(() => undefined); // it has failed already
}

async function nextChunk(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<Uint8Array | undefined> {
  const timer = setTimeout(cancel, SILENCE_MS_MAX, reader);
  try {
    return (await reader.read()).value;
  } catch {
    return undefined;
  } finally {
    clearTimeout(timer);
  }
}
