import { AnswerReader } from "./answers.ts";
import { CommandReader, type SentCommand } from "./commands.ts";

/** Replication status of the writes whose replies are being held back. */
export interface Gate {
  state: "waits" | "open" | "lost";
}

/** Whole or partial replies that are released to the client together. */
interface Segment {
  /** Null if the segment waits only for earlier segments. */
  readonly gate: Gate | null;
  readonly pieces: Uint8Array[];
  /** Number of replies that start in this segment. */
  answers: number;
}

/** Error sent to the client instead of the reply to a write whose replication was not confirmed. */
export const UNKNOWN =
  "-UNKNOWN whether this write lasts: too few databases of the set have confirmed it in time\r\n";

/** Completed commands are dropped from the queue in batches of this size. */
const FORGOTTEN_AT_ONCE = 1024;

/** A script chooses its own reply, so even an error may follow a write. */
const SCRIPTS = new Set(["eval", "evalsha", "fcall"]);

/** Returns whether a command produces no reply, several replies, or an endless one. */
function isUncounted({ name, argument }: SentCommand): boolean {
  const never = ["monitor", "sync", "psync", "replconf"];
  return name.endsWith("subscribe") || never.includes(name) || (name === "client" && argument === "reply");
}

/**
 * Holds back replies to writes on one Redis connection until they are replicated, preserving order. If replies cannot
 * be matched to commands, as with subscriptions or TLS, everything after a write is held briefly.
 */
export class HeldAnswers {
  readonly #mayWrite: (command: string) => boolean;
  readonly #commands = new CommandReader();
  readonly #answers = new AnswerReader();
  /** The names of the commands that have no reply yet. */
  #asked: string[] = [];
  /** Whether Redis is certainly queueing commands: every reply since MULTI was `+QUEUED`. */
  #isQueueing = false;
  #next = 0;
  #isCounted = true;
  #hasWritten = false;
  /** Confirmation gate of the reply being read. Undefined before the first reply. */
  #current: Gate | null | undefined;
  /** Chunks of an incomplete status line, for which it is not yet known whether it must be held. */
  #line: Uint8Array[] = [];
  #held: Segment[] = [];
  #heldBytes = 0;

  /** @param mayWrite Classifies a command by its lowercase name. */
  constructor(mayWrite: (command: string) => boolean) {
    this.#mayWrite = mayWrite;
  }

  /** Number of bytes held back. */
  get bytes(): number {
    return this.#heldBytes;
  }

  /** Tracks data from the client. Call before forwarding it to the database. */
  sent(bytes: Uint8Array): void {
    if (!this.#isCounted && this.#hasWritten) return;
    const commands = this.#commands.push(bytes);
    if (commands === null) {
      this.#isCounted = false;
      this.#hasWritten = true;
      return;
    }
    for (const command of commands) {
      this.#hasWritten ||= this.#mayWrite(command.name);
      if (isUncounted(command)) this.#isCounted = false;
      if (this.#isCounted) this.#asked.push(command.name);
    }
  }

  /**
   * Buffers data from the database. Returns a gate to open once all writes so far are replicated, or null if none of
   * the data must wait.
   */
  got(bytes: Uint8Array): Gate | null {
    const gate: Gate = { state: "waits" };
    let isUsed = false;
    let at = 0;
    while (at < bytes.length) {
      const begins = this.#answers.isWhole;
      const to = this.#isCounted ? this.#answers.read(bytes, at) : null;
      if (to === null) {
        // From here on, replies cannot be matched to commands.
        this.#isCounted = false;
        this.#flushLine(this.#hasWritten ? gate : null);
        this.#hold(bytes.subarray(at), this.#hasWritten ? gate : null, 0);
        return isUsed || this.#hasWritten ? gate : null;
      }
      const piece = bytes.subarray(at, to);
      at = to;
      const { isWhole, isStatus } = this.#answers;
      if (isStatus && !isWhole) {
        this.#line.push(piece);
        this.#heldBytes += piece.length;
        continue;
      }
      if (begins || isStatus) {
        this.#current = this.#mustWait() ? gate : null;
        isUsed ||= this.#current === gate;
        this.#flushLine(this.#current);
        this.#hold(piece, this.#current, 1);
      } else this.#hold(piece, this.#current ?? null, 0);
    }
    return isUsed ? gate : null;
  }

  /**
   * Returns the data that may be sent to the client now. `ends` means that an unconfirmed reply cannot be replaced by
   * an error, so the connection must close.
   */
  take(): { readonly pieces: readonly (Uint8Array | string)[]; readonly ends: boolean } {
    const pieces: (Uint8Array | string)[] = [];
    let done = 0;
    for (const { gate, pieces: own, answers } of this.#held) {
      if (gate?.state === "waits") break;
      done += 1;
      for (const piece of own) this.#heldBytes -= piece.length;
      if (gate?.state !== "lost") pieces.push(...own);
      else if (answers > 0) pieces.push(UNKNOWN.repeat(answers));
      else if (!this.#isCounted) return { pieces, ends: true };
    }
    if (done > 0) this.#held = this.#held.slice(done);
    return { pieces, ends: false };
  }

  /** Returns whether the reply that is starting belongs to an executed write. */
  #mustWait(): boolean {
    const { isPush, isError, isQueued } = this.#answers;
    if (isPush) return false;
    const name = this.#asked[this.#next];
    this.#next += 1;
    if (this.#next === this.#asked.length) {
      this.#asked = [];
      this.#next = 0;
    } else if (this.#next >= FORGOTTEN_AT_ONCE) {
      this.#asked = this.#asked.slice(this.#next);
      this.#next = 0;
    }
    this.#isQueueing = name === "multi" ? !isError : this.#isQueueing && isQueued;
    if (name === undefined) return !isError;
    return this.#mayWrite(name) && !this.#isQueueing && (!isError || SCRIPTS.has(name));
  }

  #flushLine(gate: Gate | null): void {
    for (const piece of this.#line) {
      this.#heldBytes -= piece.length;
      this.#hold(piece, gate, 0);
    }
    this.#line = [];
  }

  #hold(piece: Uint8Array, gate: Gate | null, answers: number): void {
    this.#heldBytes += piece.length;
    const last = this.#held.at(-1);
    if (last === undefined || last.gate !== gate) {
      this.#held.push({ gate, pieces: [piece], answers });
      return;
    }
    last.answers += answers;
    const before = last.pieces.at(-1);
    const whole = before === undefined ? null : joined(before, piece);
    if (whole === null) last.pieces.push(piece);
    else last.pieces[last.pieces.length - 1] = whole;
  }
}

/** Merges two adjacent views of the same buffer. Returns null if they are not adjacent. */
function joined(one: Uint8Array, next: Uint8Array): Uint8Array | null {
  const { buffer, byteOffset, length } = one;
  if (buffer !== next.buffer || byteOffset + length !== next.byteOffset) return null;
  return new Uint8Array(buffer, byteOffset, length + next.length);
}
