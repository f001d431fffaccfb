import { AnswerReader } from "./answers.ts";
import { CommandReader, type SentCommand } from "./commands.ts";

/** Whether enough databases have the writes whose answers wait for that. */
export interface Gate {
  state: "waits" | "open" | "lost";
}

/** Answers, and parts of such, that may go to the client together. */
interface Segment {
  /** Null: nothing holds them back but what is before them. */
  readonly gate: Gate | null;
  readonly pieces: Uint8Array[];
  /** How many begin in it. */
  answers: number;
}

/** What the client gets in place of the answer to a write of which it is not known whether it will last. */
export const UNKNOWN =
  "-UNKNOWN whether this write lasts: too few databases of the set have confirmed it in time\r\n";

/** So many answered commands are forgotten at once. */
const FORGOTTEN_AT_ONCE = 1024;

/** A script chooses its own reply, so even an error may follow a write. */
const SCRIPTS = new Set(["eval", "evalsha", "fcall"]);

/** Commands that have no answer, many, or one that never ends. */
function isUncounted({ name, argument }: SentCommand): boolean {
  const never = ["monitor", "sync", "psync", "replconf"];
  return name.endsWith("subscribe") || never.includes(name) || (name === "client" && argument === "reply");
}

/**
 * Holds back the answers to writes on one connection to Redis until others have them, in the order of the commands. Where it cannot be told which
 * answer belongs to which command, as after a subscription or over TLS, all that comes after a write is held back for a moment.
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
  /** Of the answer that is being read. Undefined: none. */
  #current: Gate | null | undefined;
  /** Of one line that has not ended: it is not known yet whether it has to wait. */
  #line: Uint8Array[] = [];
  #held: Segment[] = [];
  #heldBytes = 0;

  /** @param mayWrite by the name of a command, in small letters */
  constructor(mayWrite: (command: string) => boolean) {
    this.#mayWrite = mayWrite;
  }

  /** How much is held back. */
  get bytes(): number {
    return this.#heldBytes;
  }

  /** The client sends this; to be told before the database gets it. */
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

  /** The database answers this. Gives the gate that some of it waits for: to be opened once others have what was written until now. Null: none of it does. */
  got(bytes: Uint8Array): Gate | null {
    const gate: Gate = { state: "waits" };
    let isUsed = false;
    let at = 0;
    while (at < bytes.length) {
      const begins = this.#answers.isWhole;
      const to = this.#isCounted ? this.#answers.read(bytes, at) : null;
      if (to === null) {
        // Nothing can be said of single answers from here on.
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

  /** What the client may have now. `ends`: an answer is lost that nothing can take the place of, so that the connection has to end. */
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

  /** Whether the answer that begins now belongs to a write that was carried out. */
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

/** Both as one, where they lie beside each other; null: they do not. */
function joined(one: Uint8Array, next: Uint8Array): Uint8Array | null {
  const { buffer, byteOffset, length } = one;
  if (buffer !== next.buffer || byteOffset + length !== next.byteOffset) return null;
  return new Uint8Array(buffer, byteOffset, length + next.length);
}
