import { PendingCommands, type Submission } from "./pending-commands.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { SubmitOptions } from "#agent/ports/registry.ts";
import type { StreamClass, Transport } from "#agent/ports/mesh-transport.ts";
import type { Leadership } from "#agent/cluster/registry/log/leader-info.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import {
  type ForwardedCommand,
  type ProposeResponse,
  RPC,
} from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { COMMAND_BYTES_MAX, FORWARDED_COMMANDS_MAX } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Envelope } from "#shared/registry/command-envelope.ts";
import type { CommandResult, StoredResult } from "#shared/registry/state.ts";

/** How long a forwarded request may take before the leader counts as stuck and the commands are sent again. */
const FORWARD_TIMEOUT_MS = 2000;
const RETRY_MS = 50;
const BATCH_CHARS_MAX = 512 * 1024;
/** Forwarded command batches with more characters than this use the bulk stream. */
const CONTROL_CHARS_MAX = 32 * 1024;

interface Deps {
  readonly loop: Pick<ConsensusLoop, "do" | "once" | "markAwaited">;
  readonly machine: Pick<StateMachine, "session">;
  readonly transport: Pick<Transport, "self" | "request">;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly missing: () => readonly MemberId[];
  readonly nextSeq: () => number;
  /** Returns the timestamp for an entry that this agent appends as leader. */
  readonly stamp: () => number;
  /** Returns why this agent, as leader, refuses new commands, or null if it accepts them. */
  readonly refusal: () => AppError | null;
}

/**
 * Sends local commands to the leader. Each is retried with the same sequence number until it is applied locally or
 * times out; sessions ensure that it takes effect only once (Raft dissertation §6.3).
 */
export class Submitter {
  readonly #deps: Deps;
  readonly #pending = new PendingCommands();
  #waiting: Submission[] = [];
  readonly #flushTask = (core: Consensus): void => this.#flush(core);
  #retryAtMs = 0;
  #lastTerm = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  enqueue(command: Command, options: SubmitOptions, defaultMs: number): Promise<StoredResult> {
    const { signal } = options;
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error);
    const chars = JSON.stringify(command).length;
    if (chars > COMMAND_BYTES_MAX) {
      return Promise.reject(
        new AppError("too_large", { what: "the command", limit_bytes: COMMAND_BYTES_MAX }),
      );
    }
    return new Promise((resolve, reject) => {
      const submission: Submission = {
        seq: this.#deps.nextSeq(),
        command,
        chars,
        by: options.by,
        login: options.login,
        via: options.via,
        key: options.key,
        expect: options.expect,
        deadlineMs: this.#deps.clock.monotonicMs() + (options.timeoutMs ?? defaultMs),
        resolve,
        reject,
        signal,
        mayBeInLog: false,
        phase: "waiting",
        term: 0,
      };
      if (!this.#pending.add(submission)) {
        reject(new AppError("overloaded", { what: "the number of pending registry writes" }));
        return;
      }
      this.#waiting.push(submission);
      this.#schedule();
    });
  }

  /** Settles a command of this session after its entry has been applied locally. */
  onApplied(seq: number, index: number, result: CommandResult): void {
    if (!result.ok && result.refusal.kind === "idempotency_key_reused") {
      this.#pending.fail(seq, AppError.of(result.refusal));
    } else {
      this.#pending.resolve(seq, { index, result });
    }
  }

  get idle(): boolean {
    return this.#pending.size === 0;
  }

  /** Fails expired or aborted commands, and resends those that a leader change may have lost. */
  onTurn(): void {
    if (this.#pending.size === 0) return;
    const now = this.#deps.clock.monotonicMs();
    const { leader, term } = this.#deps.leadership();
    const changed = term > this.#lastTerm && leader !== null;
    if (changed) this.#lastTerm = term;
    for (const submission of this.#pending.values()) {
      const { signal } = submission;
      if (signal?.aborted === true) this.#giveUp(submission, () => signal.reason as Error);
      else if (submission.deadlineMs <= now) this.#giveUp(submission, () => this.#timeoutError());
      else if (changed && submission.phase === "accepted" && submission.term < term)
        this.#requeue(submission);
    }
    if (this.#waiting.length > 0 && leader !== null && (changed || now >= this.#retryAtMs)) this.#schedule();
  }

  failAll(certain: AppError): void {
    for (const submission of this.#pending.values()) this.#giveUp(submission, () => certain);
  }

  /** Proposes commands that another agent forwarded to this leader. */
  propose(from: MemberId, items: readonly ForwardedCommand[]): Promise<ProposeResponse> {
    if (items.some(({ origin }) => origin !== from)) {
      throw new AppError("forbidden", { needs: "submit commands of another agent" });
    }
    return new Promise((resolve, reject) => {
      this.#deps.loop.do((core) => {
        const refusal = this.#deps.refusal();
        if (refusal !== null && core.status().role === "leader") {
          reject(refusal);
          return;
        }
        const at = this.#deps.stamp();
        const result = core.propose(items.map((item) => serializeEntry(item, at)));
        if (result.ok) this.#deps.loop.markAwaited(from, result.index + items.length - 1);
        resolve(result.ok ? { ok: true, term: result.term } : { ok: false, reason: result.reason });
      });
    });
  }

  #schedule(): void {
    this.#deps.loop.once(this.#flushTask);
  }

  #flush(core: Consensus): void {
    const { leader } = this.#deps.leadership();
    this.#retryAtMs = this.#deps.clock.monotonicMs() + RETRY_MS;
    if (leader === null) return;
    const waiting = this.#waiting.filter(
      ({ phase, signal }) => phase === "waiting" && signal?.aborted !== true,
    );
    this.#waiting = [];
    for (const batch of batches(waiting)) {
      if (leader === this.#deps.transport.self) this.#proposeHere(core, batch);
      else void this.#forward(leader, batch);
    }
  }

  #proposeHere(core: Consensus, batch: readonly Submission[]): void {
    const refusal = this.#deps.refusal();
    if (refusal !== null && core.status().role === "leader") {
      this.#declined(batch, refusal);
      return;
    }
    const at = this.#deps.stamp();
    const result = core.propose(batch.map((submission) => serializeEntry(this.#envelope(submission), at)));
    if (result.ok) this.#accepted(batch, result.term);
    else this.#refused(batch, result.reason);
  }

  async #forward(leader: MemberId, batch: readonly Submission[]): Promise<void> {
    const items = batch.map((submission) => this.#envelope(submission));
    for (const submission of batch) submission.phase = "sending";
    let response: ProposeResponse;
    try {
      const options = { stream: streamFor(batch), timeoutMs: FORWARD_TIMEOUT_MS };
      const body = await RPC.propose.send(this.#deps.transport, leader, { items }, options);
      response = RPC.propose.parseResponse(body, leader);
    } catch (error) {
      if (isKind(error, "disk_full")) {
        this.#declined(batch, error);
        return;
      }
      const certain = ["peer_unreachable", "peer_refused", "not_in_cluster", "overloaded"] as const;
      if (!certain.some((kind) => isKind(error, kind))) for (const each of batch) each.mayBeInLog = true;
      for (const submission of batch) this.#requeue(submission);
      return;
    }
    if (response.ok) this.#accepted(batch, response.term);
    else this.#refused(batch, response.reason);
  }

  #accepted(batch: readonly Submission[], term: number): void {
    for (const submission of batch) {
      submission.mayBeInLog = true;
      submission.term = term;
      if (submission.phase !== "done") submission.phase = "accepted";
    }
  }

  /** Handles a rejected Raft proposal, which appended none of the batch's commands. */
  #refused(batch: readonly Submission[], reason: string): void {
    for (const submission of batch) {
      if (reason === "overloaded" && !submission.mayBeInLog) {
        this.#pending.fail(submission.seq, new AppError("overloaded", { what: "the leader's log" }));
      } else {
        this.#requeue(submission);
      }
    }
  }

  /** Fails a batch of commands that the leader declined, but retries those that may already be in the log. */
  #declined(batch: readonly Submission[], reason: AppError): void {
    for (const submission of batch) {
      if (submission.mayBeInLog) this.#requeue(submission);
      else this.#pending.fail(submission.seq, reason);
    }
  }

  #requeue(submission: Submission): void {
    if (submission.phase === "done") return;
    submission.phase = "waiting";
    this.#waiting.push(submission);
  }

  #envelope({ seq, key, expect, by, login, via, command }: Submission): ForwardedCommand {
    return {
      v: expect === undefined ? 1 : 2,
      origin: this.#deps.transport.self,
      session: this.#deps.machine.session,
      seq,
      ack: this.#pending.ack(seq),
      ...(key === undefined ? {} : { key }),
      ...(expect === undefined ? {} : { expect }),
      by,
      ...(login === undefined ? {} : { login }),
      ...(via === undefined ? {} : { via }),
      command,
    };
  }

  /** Fails a command with `outcome_unknown` if it may be in the log, otherwise with the error from `certain`. */
  #giveUp(submission: Submission, certain: () => Error): void {
    const { seq, key = null, mayBeInLog, phase } = submission;
    const isUnknown = mayBeInLog || phase === "sending";
    this.#pending.fail(seq, isUnknown ? new AppError("outcome_unknown", { key }) : certain());
  }

  #timeoutError(): AppError {
    const { leadership, missing } = this.#deps;
    return new AppError("quorum_lost", { leader: leadership().leader, missing: missing() });
  }
}

function serializeEntry(envelope: ForwardedCommand, at: number): string {
  return JSON.stringify({ ...envelope, at } satisfies Envelope);
}

function streamFor(batch: readonly Submission[]): StreamClass {
  return batch.reduce((sum, { chars }) => sum + chars, 0) > CONTROL_CHARS_MAX ? "bulk" : "control";
}

function batches(submissions: readonly Submission[]): Submission[][] {
  const out: Submission[][] = [];
  let current: Submission[] = [];
  let chars = 0;
  for (const submission of submissions) {
    const full = current.length > 0 && chars + submission.chars > BATCH_CHARS_MAX;
    if (full || current.length >= FORWARDED_COMMANDS_MAX) {
      out.push(current);
      current = [];
      chars = 0;
    }
    current.push(submission);
    chars += submission.chars;
  }
  if (current.length > 0) out.push(current);
  return out;
}
