import type { Commands } from "#agent/api/ports.ts";
import { apiCommands } from "#agent/wiring/api-write-operations.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { joinProofs } from "#agent/credentials/join-proofs.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Logins } from "#agent/ports/database-logins.ts";
import type { Registry, RegistryStatus, SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import { IndexWaiters } from "#agent/cluster/registry/state/applied-index-waiters.ts";
import { ChangeListeners } from "#agent/cluster/registry/state/change-listeners.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Envelope } from "#shared/registry/command-envelope.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { Change, RegistryState } from "#shared/registry/state.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { RegistryLog } from "#test/support/registry-log.ts";

const SELF = "12D3KooWLocal";

type WaitOptions = { readonly timeoutMs: number; readonly signal?: AbortSignal };

/** A timer may fire a fraction of a millisecond before its time by the monotonic clock. */
const TIMER_EARLY_MS = 2;

/**
 * An in-memory single-node registry: the real reducers, listeners and waiters over a log that commits instantly. It
 * passes the same contract tests as the real registry. Conditions such as quorum loss are reported immediately; only
 * `waitForIndex` waits on the clock.
 */
export class LocalRegistry implements Registry {
  readonly state: RegistryState = emptyState();
  /** Set to false to simulate quorum loss. */
  quorum = true;
  readonly #clock: Clock;
  readonly #listeners = new ChangeListeners({ log: new RecordingLog() });
  readonly #waiters: IndexWaiters;
  #seq = 0;
  #at = 1_700_000_000_000;

  constructor(deps: { readonly clock?: Clock } = {}) {
    this.#clock = deps.clock ?? new SystemClock();
    this.#waiters = new IndexWaiters({ clock: this.#clock });
  }

  status(): RegistryStatus {
    const { index, term } = this.state;
    return {
      role: this.quorum ? "leader" : "follower",
      term,
      leader: this.quorum ? SELF : null,
      applied: index,
      commit: index,
      config: { voters: [SELF], outgoing: [], learners: [] },
      ageMs: this.quorum ? 0 : null,
      quorum: this.quorum,
      missing: this.quorum ? [] : ["12D3KooWMissing"],
      electing: false,
      halted: null,
      quarantined: false,
    };
  }

  async submit<C extends Command>(command: C, options: SubmitOptions): Promise<Submitted<C>> {
    options.signal?.throwIfAborted();
    this.#requireQuorum();
    const early = checkRulesLevel(this.state, command, epochMs(this.#at));
    if (early !== null) throw AppError.of(early);
    this.#seq += 1;
    this.#at += 1;
    const seq = this.#seq;
    const key = options.key === undefined ? {} : { key: options.key };
    const expect = options.expect === undefined ? {} : { expect: options.expect };
    const envelope: Envelope = {
      v: options.expect === undefined ? 1 : 2,
      origin: SELF,
      session: 1,
      seq,
      ack: seq,
      ...key,
      ...expect,
      by: options.by,
      ...(options.login === undefined ? {} : { login: options.login }),
      ...(options.via === undefined ? {} : { via: options.via }),
      at: this.#at,
      command,
    };
    const data = JSON.stringify(envelope);
    const applied = applyEntry(this.state, { index: this.state.index + 1, term: 1, kind: "command", data });
    const { result } = applied;
    if (result === null) throw new Error(applied.halted ?? "no result");
    if (applied.changes.length > 0) this.#listeners.changed(applied.changes);
    this.#waiters.applied(this.state.index);
    if (!result.ok && result.refusal.kind === "idempotency_key_reused") throw AppError.of(result.refusal);
    return { index: applied.effectIndex, result } as Submitted<C>;
  }

  async readBarrier(options: Partial<WaitOptions> = {}): Promise<number> {
    options.signal?.throwIfAborted();
    this.#requireQuorum();
    return this.state.index;
  }

  async waitForIndex(desired: number, options: WaitOptions): Promise<number> {
    const over = new AbortController();
    const waiting = this.#waiters.wait(desired, this.state.index, options);
    void this.#clock.sleep(options.timeoutMs + TIMER_EARLY_MS, over.signal).then(
      () => this.#waiters.expire(this.state.index),
      () => undefined,
    );
    return waiting.finally(() => over.abort());
  }

  onChange(listener: (changes: readonly Change[]) => void): Disposable {
    return this.#listeners.onChange(listener);
  }

  watch(topics: readonly Topic[], listener: (changes: readonly Change[] | null) => void): Disposable {
    return this.#listeners.watch(topics, listener);
  }

  onReset(listener: (index: number) => void): Disposable {
    return this.#listeners.onReset(listener);
  }

  /** Replaces the state's contents in place, as installing a snapshot does. */
  replace(state: RegistryState): void {
    Object.assign(this.state, state);
    this.#listeners.reset(state.index);
    this.#waiters.skippedTo(state.index);
  }

  /** Applies commands as if they arrived in a snapshot, so listeners receive a reset instead of changes. */
  applyAsSnapshot(...commands: readonly Command[]): void {
    const ahead = new RegistryLog(decodeState(encodeState(this.state)));
    for (const command of commands) {
      const { result } = ahead.apply(command, { origin: `ahead-${ahead.state.index}` });
      if (result?.ok !== true) throw new Error(`${command.type} was refused: ${JSON.stringify(result)}`);
    }
    this.replace(ahead.state);
  }

  async transferLeadership(): Promise<void> {
    // A single-node cluster has no member to transfer leadership to.
  }

  #requireQuorum(): void {
    if (this.quorum) return;
    const { leader, missing } = this.status();
    throw new AppError("quorum_lost", { leader, missing });
  }
}

/** Builds the API's commands over any registry, for a single-member cluster with bootstrap disabled. */
export function commandsOver(
  registry: Registry,
  logins: Pick<Logins, "submit"> = { submit: (command, options) => registry.submit(command, options) },
): Commands {
  const refused = (what: string, reason: string): Promise<never> =>
    Promise.reject(new AppError("change_refused", { what, reason }));
  return apiCommands({
    registry,
    logins,
    voting: {
      lead: (to) =>
        to === null || to === SELF
          ? Promise.resolve(SELF)
          : refused("hand leadership over", "it does not vote, and only a voter can lead"),
    },
    bootstrap: {
      start: () => Promise.reject(new AppError("already_in_cluster", {})),
      validate: () => Promise.reject(new AppError("already_in_cluster", {})),
    },
    departure: {
      leave: () => refused("leave the cluster", "this host is the last member of it"),
      yieldIncarnation: () =>
        refused("let the cluster give way", "no other incarnation of it is known to live"),
      remove: async (peer, options) => {
        const { result } = await registry.submit({ type: "member.remove", peer }, options);
        if (!result.ok) throw AppError.of(result.refusal);
      },
    },
    passwords: { derive: () => Promise.reject(new AppError("overloaded", { what: "password hashing" })) },
    tokens: joinProofs().tokens,
    self: SELF,
  });
}
