import { call, NATIVE, path, send } from "#web/data/api.ts";

/** Of one request; the API takes 48 KiB. */
const PIECE_BYTES_MAX = 4096;
/** Typed or pasted, and not sent yet. */
const WAITING_BYTES_MAX = 64 * 1024;

interface Piece {
  readonly data: string;
  readonly next: number;
  readonly ended: string | null;
}

/** An open console of an instance. */
export class ConsoleSession {
  /** False: it shows what a program prints, and takes no keys. */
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

  /** Hands on what is printed, and answers with why that has ended. The session is closed then. */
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
      // Failing that, it ends within a minute.
      await call("DELETE", this.#url).catch(() => null);
    }
  }

  /** One request is under way at a time, or keys would overtake each other. What follows a lost piece is dropped: it may mean something else without it. */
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
