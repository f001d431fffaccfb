import { call, NATIVE, path, send } from "#web/data/api.ts";

/** Maximum console input per request. The API accepts up to 48 KiB. */
const PIECE_BYTES_MAX = 4096;
/** Maximum typed or pasted input waiting to be sent. */
const WAITING_BYTES_MAX = 64 * 1024;

interface Piece {
  readonly data: string;
  readonly next: number;
  readonly ended: string | null;
}

export class ConsoleSession {
  /** If false, the console is read-only and shows a program's output. */
  readonly isSerial: boolean;
  readonly #url: string;
  #waiting: number[] = [];
  #isSending = false;

  private constructor(url: string, isSerial: boolean) {
    this.#url = url;
    this.isSerial = isSerial;
  }

  static async open(instance: string): Promise<ConsoleSession> {
    const { session, read_only } = await call<{ session: string; read_only?: boolean }>(
      "POST",
      NATIVE + path`/instances/${instance}/console`,
      { kind: "serial" },
    );
    return new ConsoleSession(NATIVE + path`/consoles/${session}`, read_only !== true);
  }

  /** Streams console output to `onOutput`. When it ends, closes the session and returns the reason. */
  async read(take: (text: string) => void, over: AbortSignal): Promise<string> {
    const decoder = new TextDecoder();
    try {
      for (let from = 0; ;) {
        const answer = await send("GET", `${this.#url}?from=${from}`, undefined, over);
        const { data, next, ended } = (await answer.json()) as Piece;
        const bytes = Uint8Array.from(atob(data), (char) => char.charCodeAt(0));
        take(decoder.decode(bytes, { stream: true }));
        if (ended !== null) return ended;
        from = next;
      }
    } finally {
      this.#waiting = [];
      // If closing fails, the console session expires within a minute anyway.
      await call("DELETE", this.#url).catch(() => null);
    }
  }

  /**
   * Sends console input, one request at a time to preserve order. If a chunk fails, the remaining input is dropped,
   * because it could mean something else without that chunk.
   */
  async type(text: string): Promise<void> {
    const bytes = new TextEncoder().encode(text);
    if (this.#waiting.length + bytes.length > WAITING_BYTES_MAX) throw new Error("that is too much at once");
    for (const byte of bytes) this.#waiting.push(byte);
    if (this.#isSending) return;
    this.#isSending = true;
    try {
      while (this.#waiting.length > 0) {
        const data = btoa(String.fromCharCode(...this.#waiting.splice(0, PIECE_BYTES_MAX)));
        await call("POST", this.#url, { data });
      }
    } finally {
      this.#waiting = [];
      this.#isSending = false;
    }
  }
}
