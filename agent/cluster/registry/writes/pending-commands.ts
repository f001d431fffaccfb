import type { AppError } from "#shared/errors/app-error.ts";
import { PENDING_COMMANDS_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Expectation } from "#shared/registry/command-envelope.ts";
import type { Via } from "#shared/registry/records/audit.ts";
import type { Login } from "#shared/registry/records/user.ts";
import type { StoredResult } from "#shared/registry/state.ts";

export interface Submission {
  /** The command's sequence number. Together with the session, it makes retries idempotent. */
  readonly seq: number;
  readonly command: Command;
  /** Length of the command's JSON text. */
  readonly chars: number;
  readonly by: string;
  readonly login: Login | undefined;
  readonly via: Via | undefined;
  readonly key: string | undefined;
  readonly expect: Expectation | undefined;
  readonly deadlineMs: number;
  readonly resolve: (result: StoredResult) => void;
  readonly reject: (error: unknown) => void;
  readonly signal: AbortSignal | undefined;
  mayBeInLog: boolean;
  /** `accepted` means that the command is in the log of the leader of `term`, which retains it while it leads. */
  phase: "waiting" | "sending" | "accepted" | "done";
  term: number;
}

/**
 * A command's slot in the map, emptied when the command is removed. A Map moves to a new table now and then, and in V8 the old table
 * keeps a reference to the new one. Once an old table is in the old generation, minor collections free nothing that was ever in
 * the later tables. Without the slot that would be each caller's whole request.
 */
interface Slot {
  submission: Submission | null;
  readonly release: () => void;
}

/** This agent's commands that have no result yet, oldest first. */
export class PendingCommands {
  readonly #bySeq = new Map<number, Slot>();
  /** Divides the pending command limit among users and the agent itself. */
  readonly #quota = new FairShareLimiter(PENDING_COMMANDS_MAX);

  get size(): number {
    return this.#bySeq.size;
  }

  /** Adds a command. Returns false if its user already has too many pending. */
  add(submission: Submission): boolean {
    const release = this.#quota.take(submission.by);
    if (release === null) return false;
    this.#bySeq.set(submission.seq, { submission, release });
    return true;
  }

  *values(): Iterable<Submission> {
    for (const { submission } of this.#bySeq.values()) if (submission !== null) yield submission;
  }

  /** Returns the sequence number below which all commands have completed or been abandoned. */
  ack(next: number): number {
    const oldest = this.#bySeq.keys().next();
    return oldest.done === true ? next : oldest.value;
  }

  resolve(seq: number, result: StoredResult): void {
    this.#take(seq)?.resolve(result);
  }

  fail(seq: number, error: AppError | Error): void {
    this.#take(seq)?.reject(error);
  }

  #take(seq: number): Submission | null {
    const slot = this.#bySeq.get(seq);
    if (slot === undefined) return null;
    const { submission } = slot;
    this.#bySeq.delete(seq);
    slot.submission = null;
    slot.release();
    if (submission === null) return null;
    submission.phase = "done";
    return submission;
  }
}
