import type { SessionNumber } from "./command-session-number.ts";
import type { ChangeListeners } from "./change-listeners.ts";
import type { IndexWaiters } from "./applied-index-waiters.ts";
import type { Log } from "#agent/ports/log.ts";
import type { StatePoint } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { Entry } from "#shared/cluster/consensus/raft-messages.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { isAuditEvent, journalFields } from "#shared/registry/append-audit-entry.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { stateHash } from "#shared/registry/state-hash.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { Applied } from "#shared/registry/log-entry.ts";
import type { CommandResult, RegistryState } from "#shared/registry/state.ts";

/** Called with the result of each command from this agent's own session. */
export type OnResponse = (seq: number, index: number, result: CommandResult) => void;

interface Deps {
  readonly log: Log;
  readonly listeners: ChangeListeners;
  readonly waiters: IndexWaiters;
  readonly onResponse: OnResponse;
  readonly onApplied: (entry: Entry) => void;
}

/** The registry's state machine: applies committed entries in order and emits changes and command results. */
export class StateMachine {
  readonly #deps: Deps;
  readonly #self: MemberId;
  readonly #session: SessionNumber;
  #state: RegistryState = emptyState();
  #halted: string | null = null;
  #quarantine: string | null = null;
  /** State hash by log index, recorded every `HASH_INTERVAL_ENTRIES` entries, oldest first. */
  readonly #hashes = new Map<number, string>();

  constructor(deps: Deps, options: { readonly self: MemberId; readonly session: SessionNumber }) {
    this.#deps = deps;
    this.#self = options.self;
    this.#session = options.session;
  }

  get state(): Readonly<RegistryState> {
    return this.#state;
  }

  get session(): number {
    return this.#session.next(this.#state, this.#self);
  }

  /** Index of the last applied entry. */
  get index(): number {
    return this.#state.index;
  }

  /** Why log entries are no longer applied to the registry, or null if healthy. */
  get halted(): string | null {
    return this.#halted ?? this.#quarantine;
  }

  /** Whether the state has diverged from other members. Until it is replaced, nothing is applied or served. */
  get quarantined(): boolean {
    return this.#quarantine !== null;
  }

  /** Hash of the registry state at this log index; null if it is no longer or not yet known. */
  hashAt(index: number): string | null {
    return index === this.#state.index ? stateHash(this.#state) : (this.#hashes.get(index) ?? null);
  }

  /** Returns the most recent state hashes with their log indexes, newest first. */
  recentHashes(count: number): StatePoint[] {
    const known = [...this.#hashes].slice(-(count - 1)).map(([index, hash]) => ({ index, hash }));
    const now = { index: this.#state.index, hash: stateHash(this.#state) };
    return [...known.filter(({ index }) => index !== now.index), now].toReversed();
  }

  /** Applies the next entry; does nothing once halted. A defect in a reducer halts too: going on would make agents differ. */
  apply(entry: Entry): void {
    // A repaired state may already include entries that the Raft core has yet to deliver.
    if (this.halted !== null || entry.index <= this.#state.index) return;
    const { nextAuditId } = this.#state;
    let applied: Applied;
    try {
      applied = applyEntry(this.#state, entry);
    } catch (error) {
      this.#deps.log.error({ index: entry.index, err: error }, "applying an entry failed");
      this.halt(`log entry ${entry.index} could not be applied (a bug in muster); see this agent's log`);
      return;
    }
    if (applied.halted !== null) {
      this.halt(applied.halted);
      return;
    }
    this.#recordHash();
    if (applied.changes.length > 0) this.#deps.listeners.changed(applied.changes);
    const { envelope, result } = applied;
    if (envelope?.origin === this.#self && envelope.session === this.#session.chosen && result !== null) {
      // Only the agent that received the request logs its audit record. Audit events were already logged when they
      // occurred.
      const audited = this.#state.audit.get(nextAuditId);
      if (audited !== undefined && !isAuditEvent(audited.action))
        this.#deps.log.audit(journalFields(audited));
      this.#deps.onResponse(envelope.seq, applied.effectIndex, result);
    }
    this.#deps.waiters.applied(entry.index);
    this.#deps.onApplied(entry);
  }

  quarantine(reason: string): void {
    if (this.halted !== null) return;
    this.#quarantine = reason;
    this.#deps.log.error({ index: this.index, reason }, "the registry on this agent is in quarantine");
  }

  halt(reason: string): void {
    if (this.#halted !== null) return;
    this.#halted = reason;
    this.#deps.log.error({ index: this.index, reason }, "the registry has halted on this agent");
  }

  /** Sets the registry state loaded at startup, without notifying listeners. */
  start(state: RegistryState): void {
    this.#state = state;
  }

  /** Replaces the state with a snapshot, ends any quarantine, and delivers the command results it contains. */
  replace(state: RegistryState): void {
    this.#state = state;
    this.#quarantine = null;
    this.#hashes.clear();
    this.#deps.listeners.reset(state.index);
    const own = state.sessions.get(this.#self);
    if (own !== undefined && own.session === this.#session.chosen) {
      for (const [seq, { index, result }] of own.results) this.#deps.onResponse(seq, index, result);
    }
    this.#deps.waiters.skippedTo(state.index);
  }

  #recordHash(): void {
    const { index } = this.#state;
    if (index % HASH_INTERVAL_ENTRIES !== 0) return;
    this.#hashes.set(index, stateHash(this.#state));
    if (this.#hashes.size <= HASHES_RETAINED) return;
    const [oldest] = this.#hashes.keys();
    if (oldest !== undefined) this.#hashes.delete(oldest);
  }
}

/** Hashing at a fixed interval gives agents at slightly different indexes common points to compare. */
const HASH_INTERVAL_ENTRIES = 64;
const HASHES_RETAINED = 64;
