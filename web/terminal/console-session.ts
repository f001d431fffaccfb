import { nativeRequest } from "#shared/contract/native-request.ts";
import { callApi, sendRequest } from "#web/data/api-client.ts";

/** Maximum console input per request. The API accepts up to 48 KiB. */
const CHUNK_BYTES_MAX = 4096;
const PENDING_BYTES_MAX = 64 * 1024;

export class ConsoleSession {
  /** Whether this is a VM's serial console. If false, it is read-only and shows a program's output. */
  readonly isSerial: boolean;
  readonly #session: string;
  #pending: number[] = [];
  #isSending = false;

  private constructor(session: string, isSerial: boolean) {
    this.#session = session;
    this.isSerial = isSerial;
  }

  static async open(instance: string): Promise<ConsoleSession> {
    const { session, read_only } = await callApi("POST /instances/:instance/console", {
      instance,
      body: { kind: "serial" },
    });
    return new ConsoleSession(session, read_only !== true);
  }

  /** Streams console output to `onOutput`. When it ends, closes the session and returns the reason. */
  async read(onOutput: (text: string) => void, signal: AbortSignal): Promise<string> {
    const decoder = new TextDecoder();
    try {
      for (let from = 0; ;) {
        const request = nativeRequest("GET /consoles/:session", { session: this.#session, query: { from } });
        const { data, next, ended } = await sendRequest(request, { signal });
        const bytes = Uint8Array.from(atob(data), (char) => char.charCodeAt(0));
        onOutput(decoder.decode(bytes, { stream: true }));
        if (ended !== null) return ended;
        from = next;
      }
    } finally {
      this.#pending = [];
      // If closing fails, the console session expires within a minute anyway.
      await callApi("DELETE /consoles/:session", { session: this.#session }).catch(() => null);
    }
  }

  /**
   * Sends console input, one request at a time to preserve order. If a chunk fails, the remaining input is dropped,
   * because it could mean something else without that chunk.
   */
  async type(text: string): Promise<void> {
    const bytes = new TextEncoder().encode(text);
    if (this.#pending.length + bytes.length > PENDING_BYTES_MAX)
      throw new Error(`unsent input is limited to ${PENDING_BYTES_MAX / 1024} KiB; paste smaller pieces`);
    for (const byte of bytes) this.#pending.push(byte);
    if (this.#isSending) return;
    this.#isSending = true;
    try {
      while (this.#pending.length > 0) {
        const data = btoa(String.fromCharCode(...this.#pending.splice(0, CHUNK_BYTES_MAX)));
        await callApi("POST /consoles/:session", { session: this.#session, body: { data } });
      }
    } finally {
      this.#pending = [];
      this.#isSending = false;
    }
  }
}
