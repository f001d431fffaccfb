import { ReplyReader } from "./redis-reply-parser.ts";
import { CommandReader, type SentCommand } from "./redis-command-parser.ts";

/** Replication status of the writes whose replies are being held back. */
export interface ConfirmationGate {
  state: "waits" | "open" | "lost";
}

/** Whole or partial replies that are released to the client together. */
interface Segment {
  /** The write confirmation that these held replies wait for; null if they wait only for earlier replies. */
  readonly gate: ConfirmationGate | null;
  readonly pieces: Uint8Array[];
  /** Number of Redis replies that start in this segment of held data. */
  replyCount: number;
}

/** Error sent to the client instead of the reply to a write whose replication was not confirmed. */
export const UNKNOWN = "-UNKNOWN whether this write lasts: too few replicas confirmed it in time\r\n";

/** Completed Redis commands are dropped from the proxy's queue in batches of this size. */
const QUEUE_TRIM_THRESHOLD = 1024;

/** Redis commands that run scripts. A script chooses its own reply, so even an error may follow a write. */
const SCRIPTS = new Set(["eval", "evalsha", "fcall"]);

/** Returns whether a command produces no reply, several replies, or an endless one. */
function breaksReplyPairing({ name, argument }: SentCommand): boolean {
  const never = ["monitor", "sync", "psync", "replconf"];
  return name.endsWith("subscribe") || never.includes(name) || (name === "client" && argument === "reply");
}

/**
 * Holds back replies to writes on one Redis connection until they are replicated, preserving order. If replies cannot
 * be matched to commands, as with subscriptions or TLS, everything after a write is held briefly.
 */
export class ReplyBuffer {
  readonly #mayWrite: (command: string) => boolean;
  readonly #commands = new CommandReader();
  readonly #replies = new ReplyReader();
  #pendingCommands: string[] = [];
  /** Whether Redis is certainly queueing commands: every reply since MULTI was `+QUEUED`. */
  #isQueueing = false;
  #next = 0;
  #isPaired = true;
  #hasWritten = false;
  /** The write confirmation that the Redis reply being read must wait for. Undefined before the first reply. */
  #current: ConfirmationGate | null | undefined;
  /** Chunks of an incomplete Redis status reply, which may yet have to be held until a write is replicated. */
  #line: Uint8Array[] = [];
  #held: Segment[] = [];
  #heldBytes = 0;

  /** @param mayWrite Returns whether a Redis command may write, given its lowercase name. */
  constructor(mayWrite: (command: string) => boolean) {
    this.#mayWrite = mayWrite;
  }

  get bytes(): number {
    return this.#heldBytes;
  }

  /** Tracks data from the client. Call before forwarding it to the database. */
  onRequestData(bytes: Uint8Array): void {
    if (!this.#isPaired && this.#hasWritten) return;
    const commands = this.#commands.push(bytes);
    if (commands === null) {
      this.#isPaired = false;
      this.#hasWritten = true;
      return;
    }
    for (const command of commands) {
      this.#hasWritten ||= this.#mayWrite(command.name);
      if (breaksReplyPairing(command)) this.#isPaired = false;
      if (this.#isPaired) this.#pendingCommands.push(command.name);
    }
  }

  /**
   * Buffers data from the database. Returns a gate to open once all writes so far are replicated, or null if none of
   * the data must wait.
   */
  onReplyData(bytes: Uint8Array): ConfirmationGate | null {
    const gate: ConfirmationGate = { state: "waits" };
    let isUsed = false;
    let at = 0;
    while (at < bytes.length) {
      const begins = this.#replies.isComplete;
      const to = this.#isPaired ? this.#replies.read(bytes, at) : null;
      if (to === null) {
        // From here on, replies cannot be matched to commands.
        this.#isPaired = false;
        this.#flushLine(this.#hasWritten ? gate : null);
        this.#hold(bytes.subarray(at), this.#hasWritten ? gate : null, 0);
        return isUsed || this.#hasWritten ? gate : null;
      }
      const chunk = bytes.subarray(at, to);
      at = to;
      const { isComplete, isStatus } = this.#replies;
      if (isStatus && !isComplete) {
        this.#line.push(chunk);
        this.#heldBytes += chunk.length;
        continue;
      }
      if (begins || isStatus) {
        this.#current = this.#mustWait() ? gate : null;
        isUsed ||= this.#current === gate;
        this.#flushLine(this.#current);
        this.#hold(chunk, this.#current, 1);
      } else this.#hold(chunk, this.#current ?? null, 0);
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
    for (const { gate, pieces: own, replyCount } of this.#held) {
      if (gate?.state === "waits") break;
      done += 1;
      for (const chunk of own) this.#heldBytes -= chunk.length;
      if (gate?.state !== "lost") pieces.push(...own);
      else if (replyCount > 0) pieces.push(UNKNOWN.repeat(replyCount));
      else if (!this.#isPaired) return { pieces, ends: true };
    }
    if (done > 0) this.#held = this.#held.slice(done);
    return { pieces, ends: false };
  }

  /** Returns whether the reply that is starting belongs to an executed write. */
  #mustWait(): boolean {
    const { isPush, isError, isQueued } = this.#replies;
    if (isPush) return false;
    const name = this.#pendingCommands[this.#next];
    this.#next += 1;
    if (this.#next === this.#pendingCommands.length) {
      this.#pendingCommands = [];
      this.#next = 0;
    } else if (this.#next >= QUEUE_TRIM_THRESHOLD) {
      this.#pendingCommands = this.#pendingCommands.slice(this.#next);
      this.#next = 0;
    }
    this.#isQueueing = name === "multi" ? !isError : this.#isQueueing && isQueued;
    if (name === undefined) return !isError;
    return this.#mayWrite(name) && !this.#isQueueing && (!isError || SCRIPTS.has(name));
  }

  #flushLine(gate: ConfirmationGate | null): void {
    for (const chunk of this.#line) {
      this.#heldBytes -= chunk.length;
      this.#hold(chunk, gate, 0);
    }
    this.#line = [];
  }

  #hold(chunk: Uint8Array, gate: ConfirmationGate | null, replyCount: number): void {
    this.#heldBytes += chunk.length;
    const last = this.#held.at(-1);
    if (last === undefined || last.gate !== gate) {
      this.#held.push({ gate, pieces: [chunk], replyCount });
      return;
    }
    last.replyCount += replyCount;
    const before = last.pieces.at(-1);
    const whole = before === undefined ? null : mergeAdjacent(before, chunk);
    if (whole === null) last.pieces.push(chunk);
    else last.pieces[last.pieces.length - 1] = whole;
  }
}

function mergeAdjacent(one: Uint8Array, next: Uint8Array): Uint8Array | null {
  const { buffer, byteOffset, length } = one;
  if (buffer !== next.buffer || byteOffset + length !== next.byteOffset) return null;
  return new Uint8Array(buffer, byteOffset, length + next.length);
}
