import { ReplyReader } from "./redis-reply-parser.ts";
import { CommandReader, type SentCommand } from "./redis-command-parser.ts";
import { sliceOf } from "./request-filter-interface.ts";

/** Replication status of the writes whose replies are being held back. */
export interface ConfirmationGate {
  state: "waits" | "open" | "lost";
}

/** A reply waits for a confirmation, waits only for earlier replies (null), or is not meant for the client. */
type Handling = ConfirmationGate | null | "drop";

/** A part of a chunk. Adjacent replies share one, which saves two allocations for each. */
interface Range {
  readonly bytes: Uint8Array;
  readonly from: number;
  to: number;
}

/** Whole or partial replies that are released to the client together. */
interface Segment {
  /** The write confirmation that these held replies wait for; null if they wait only for earlier replies. */
  readonly gate: ConfirmationGate | null;
  readonly ranges: Range[];
  /** Number of Redis replies that start in this segment of held data. */
  replyCount: number;
}

/** Error sent to the client instead of the reply to a write whose replication was not confirmed. */
export const UNKNOWN = "-UNKNOWN whether this write lasts: too few replicas confirmed it in time\r\n";

/** Completed Redis commands are dropped from the proxy's queue in batches of this size. */
const QUEUE_TRIM_THRESHOLD = 1024;

/** Redis commands that run scripts. A script chooses its own reply, so even an error may follow a write. */
const SCRIPTS = new Set(["eval", "evalsha", "fcall"]);

/** Redis's refusal to start a command while a script runs. No confirmation is possible until that script ends. */
const BUSY = /^-BUSY \w+ is busy running a /;
/** Recognizes the reply to RESET, or its refusal, where replies cannot be matched to commands. */
const RESET_REPLY = /^(?:\+RESET$|-.*['`]reset['`])/i;

const UNPAIRED = new Set(["monitor", "sync", "psync", "replconf"]);

/** Returns whether a command produces no reply, several replies, or an endless one. */
function breaksReplyPairing({ name, subcommand }: SentCommand): boolean {
  return name.endsWith("subscribe") || UNPAIRED.has(name) || (name === "client" && subcommand === "reply");
}

/**
 * Holds back replies to writes on one Redis connection until they are replicated, preserving order. If replies cannot
 * be matched to commands, as with subscriptions or TLS, everything after a write is held briefly.
 */
export class ReplyBuffer {
  readonly #mayWrite: (command: string) => boolean;
  readonly #hasImplicitLogin: boolean;
  readonly #commands = new CommandReader();
  readonly #replies = new ReplyReader();
  #pendingCommands: string[] = [];
  /** Whether Redis is certainly queueing commands: every reply since MULTI was `+QUEUED`. */
  #isQueueing = false;
  #next = 0;
  #isPaired = true;
  #isResp = true;
  #hasWritten = false;
  /** RESET commands that await their reply and are followed by the proxy's own login. */
  #resets = 0;
  #isLoginNext = false;
  /** How the reply being read is handled. Undefined until that is decided. */
  #current: Handling | undefined;
  /** Whether that reply was matched to a command, so that an error can replace it. */
  #isCounted = false;
  /** Chunks of a status or error reply that is still too short to be classified. */
  readonly #line: Range[] = [];
  #held: Segment[] = [];
  #heldBytes = 0;

  /**
   * @param mayWrite Returns whether a Redis command may write, given its lowercase name.
   * @param hasImplicitLogin Whether `LoginRewriter` logs in after each RESET. The client must not see that reply.
   */
  constructor(mayWrite: (command: string) => boolean, hasImplicitLogin = false) {
    this.#mayWrite = mayWrite;
    this.#hasImplicitLogin = hasImplicitLogin;
  }

  get bytes(): number {
    return this.#heldBytes;
  }

  /**
   * Tracks data from the client. Call before forwarding it to the database.
   *
   * @param commands The commands in `bytes`, if the connection's request filter has parsed them already.
   */
  onRequestData(bytes: Uint8Array, commands = this.#commands.push(bytes)): void {
    if (commands === null) {
      this.#isPaired = false;
      this.#hasWritten = true;
      return;
    }
    for (const command of commands) {
      // Only some subcommands of FUNCTION write, and others must work while a function runs.
      const name = command.name === "function" ? `function|${command.subcommand}` : command.name;
      this.#hasWritten ||= this.#mayWrite(name);
      if (this.#hasImplicitLogin && name === "reset") this.#resets += 1;
      if (breaksReplyPairing(command)) this.#isPaired = false;
      if (this.#isPaired) this.#pendingCommands.push(name);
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
      if (this.#replies.isComplete) this.#current = undefined;
      const to = this.#isResp ? this.#replies.read(bytes, at) : null;
      if (this.#replies.hasNoReplicasError) break;
      if (to === null) {
        this.#isResp = false;
        this.#isPaired = false;
        this.#flushLine(this.#hasWritten ? gate : null);
        this.#hold({ bytes, from: at, to: bytes.length }, this.#hasWritten ? gate : null, 0);
        return isUsed || this.#hasWritten ? gate : null;
      }
      const chunk = { bytes, from: at, to };
      at = to;
      const { text } = this.#replies;
      if (this.#current === undefined) {
        if (text === null) this.#line.push(chunk);
        else {
          this.#current = this.#classify(text, gate);
          this.#flushLine(this.#current);
          this.#isCounted = this.#isPaired;
          this.#hold(chunk, this.#current, Number(this.#isCounted));
        }
      } else {
        // CLIENT REPLY can leave a transaction's reply incomplete, so its apparent rest may acknowledge a new write.
        if (!this.#isPaired && this.#hasWritten && !this.#isCounted && this.#current !== "drop")
          this.#current = gate;
        this.#hold(chunk, this.#current, 0);
      }
      isUsed ||= this.#current === gate;
    }
    return isUsed ? gate : null;
  }

  /**
   * Returns the data that may be sent to the client now. `ends` means that the connection must then close: either an
   * unconfirmed reply cannot be replaced by an error, or the next reply is NOREPLICAS. A fenced primary sends that
   * error, which many clients treat as fatal, whereas they reconnect after a close.
   */
  take(): { readonly pieces: readonly (Uint8Array | string)[]; readonly ends: boolean } {
    const pieces: (Uint8Array | string)[] = [];
    let done = 0;
    for (const { gate, ranges, replyCount } of this.#held) {
      if (gate?.state === "waits") break;
      done += 1;
      for (const { bytes, from, to } of ranges) {
        this.#heldBytes -= to - from;
        if (gate?.state !== "lost") pieces.push(sliceOf(bytes, from, to));
      }
      if (gate?.state !== "lost") continue;
      if (replyCount > 0) pieces.push(UNKNOWN.repeat(replyCount));
      else if (!this.#isPaired) return { pieces, ends: true };
    }
    if (done > 0) this.#held = this.#held.slice(done);
    return { pieces, ends: this.#replies.hasNoReplicasError && this.#held.length === 0 };
  }

  /** Decides on the reply that is starting. Returns `gate` if it may belong to an executed write. */
  #classify(text: string, gate: ConfirmationGate): Handling {
    const { isPush, isError, isQueued } = this.#replies;
    if (isPush) return null;
    if (this.#isLoginNext) {
      this.#isLoginNext = false;
      return "drop";
    }
    const name = this.#isPaired ? this.#nextCommand() : undefined;
    if (this.#resets > 0 && (this.#isPaired ? name === "reset" : RESET_REPLY.test(text))) {
      this.#resets -= 1;
      this.#isLoginNext = true;
    }
    this.#isQueueing = name === "multi" ? !isError : this.#isQueueing && isQueued;
    if (isError && BUSY.test(text)) return null;
    if (!this.#isPaired) return this.#hasWritten ? gate : null;
    if (name === undefined) return isError ? null : gate;
    return this.#mayWrite(name) && !this.#isQueueing && (!isError || SCRIPTS.has(name)) ? gate : null;
  }

  #nextCommand(): string | undefined {
    const name = this.#pendingCommands[this.#next];
    this.#next += 1;
    if (this.#next === this.#pendingCommands.length) {
      this.#pendingCommands = [];
      this.#next = 0;
    } else if (this.#next >= QUEUE_TRIM_THRESHOLD) {
      this.#pendingCommands = this.#pendingCommands.slice(this.#next);
      this.#next = 0;
    }
    return name;
  }

  #flushLine(gate: Handling): void {
    if (this.#line.length > 0) for (const chunk of this.#line.splice(0)) this.#hold(chunk, gate, 0);
  }

  #hold(chunk: Range, gate: Handling, replyCount: number): void {
    if (gate === "drop") return;
    this.#heldBytes += chunk.to - chunk.from;
    const last = this.#held.at(-1);
    if (last === undefined || last.gate !== gate) {
      this.#held.push({ gate, ranges: [chunk], replyCount });
      return;
    }
    last.replyCount += replyCount;
    const before = last.ranges.at(-1);
    if (before?.bytes === chunk.bytes && before.to === chunk.from) before.to = chunk.to;
    else last.ranges.push(chunk);
  }
}
