import type { WaitOptions } from "#agent/cluster/registry/state/applied-index-waiters.ts";
import type { RegistryNodeDeps } from "./dependency-interfaces.ts";
import { REGISTRY_NODE_DEFAULTS, type RegistryNodeOptions } from "./options-and-defaults.ts";
import { Participant } from "./consensus-participant.ts";
import { initialConfigEntry, loadInitialState, recoveredStoreContents } from "./initial-state.ts";
import { StoreSwapLock } from "./store-swap-lock.ts";
import { readStoredCopy } from "./read-stored-registry.ts";
import type { Controller } from "#agent/ports/controllers.ts";
import type {
  LocalRegistryCopy,
  Registry,
  RegistryStatus,
  SubmitOptions,
  Submitted,
  Voting,
} from "#agent/ports/registry.ts";
import {
  StoreDamaged,
  WriteFailed,
  type ClusterIdentity,
  type StoreDisk,
} from "#agent/ports/cluster-stores.ts";
import { DiskMonitor } from "#agent/cluster/registry/health/disk-monitor.ts";
import { DiskSpace } from "#agent/cluster/registry/health/disk-space-reserve.ts";
import { MalformedMessages } from "#agent/cluster/registry/protocol/malformed-message-log.ts";
import { CONSENSUS, RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import { SessionNumber } from "#agent/cluster/registry/state/command-session-number.ts";
import { ChangeListeners } from "#agent/cluster/registry/state/change-listeners.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { assert } from "#shared/lib/assert.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Change, RegistryState } from "#shared/registry/state.ts";
import type { Topic } from "#shared/registry/tables.ts";

/** Time allowed for a sole voter to become leader, which takes a few disk writes. */
const SELF_ELECTION_TIMEOUT_MS = 30_000;

const NO_CLUSTER_STATUS: RegistryStatus = {
  role: "learner",
  term: 0,
  leader: null,
  applied: 0,
  commit: 0,
  config: { voters: [], outgoing: [], learners: [] },
  ageMs: null,
  quorum: false,
  missing: [],
  electing: false,
  halted: null,
  quarantined: false,
};

/**
 * This agent's node of the replicated registry. `create`, `follow` and `resume` start participating in a cluster;
 * `stop` and `forget` end that. Outside a cluster the state is empty and requests reject with `not_in_cluster`.
 */
export class RegistryNode implements Registry, Voting {
  readonly #deps: RegistryNodeDeps;
  readonly #options: RegistryNodeOptions;
  readonly #listeners: ChangeListeners;
  readonly #malformed: MalformedMessages;
  readonly #swap: StoreSwapLock;
  readonly #controllers: readonly Controller[];
  /** State served while consensus is stopped: the last applied state, until `forget` clears it. */
  #stoppedState: Readonly<RegistryState> = emptyState();
  #participant: Participant | null = null;
  #handlesRequests = false;
  readonly #session: SessionNumber;
  #seq = 0;
  #cluster: ClusterIdentity | null = null;
  #stopCount = 0;
  #disk: { readonly space: DiskSpace; readonly monitor: DiskMonitor } | null = null;
  /** The damage found in the stores. The state in memory is still served. */
  #damage: StoreDamaged | null = null;

  constructor(deps: RegistryNodeDeps, options: Partial<RegistryNodeOptions> = {}) {
    this.#deps = deps;
    this.#options = { ...REGISTRY_NODE_DEFAULTS, ...options };
    this.#listeners = new ChangeListeners({ log: deps.log });
    this.#malformed = new MalformedMessages({ log: deps.log });
    this.#swap = new StoreSwapLock(deps);
    this.#controllers = deps.controllers?.(this) ?? [];
    this.#session = new SessionNumber(deps.session, deps.random());
  }

  watchDisk(disk: StoreDisk, options: { readonly reserveBytes: number }): AsyncDisposable {
    const { clock, log, transport } = this.#deps;
    const space = new DiskSpace({ disk, transport, log }, options);
    const monitor = new DiskMonitor({
      disk,
      space,
      clock,
      log,
      consensus: () => this.#participant?.disk ?? null,
      onDamage: (damage) => this.#onDamage(damage),
      resume: () => this.#resumeAfterFailure(disk),
    });
    this.#disk = { space, monitor };
    monitor.start();
    return monitor;
  }

  /** Reports the registry's health to the watchdog: false when restarting the agent may help. */
  healthy(): boolean {
    return !this.#swap.needsRestart && (this.#disk?.monitor.healthy() ?? true);
  }

  /** Starts a new cluster with this agent as its only voter. Durable and writable when it resolves. */
  async create(cluster: ClusterIdentity): Promise<void> {
    const { stores, transport } = this.#deps;
    assert(this.#participant === null, "an agent is in one cluster at a time");
    const { entry, hardState } = initialConfigEntry(transport.self);
    await stores.forgetCluster(); // An interrupted bootstrap attempt may have left data behind.
    await stores.log.append({ truncateFrom: null, entries: [entry], hardState, sync: true });
    await stores.identity.saveCluster(cluster);
    this.#cluster = cluster;
    const participant = await this.#startParticipant();
    await participant.lead(SELF_ELECTION_TIMEOUT_MS);
  }

  /** Becomes a member that pulls the registry from the peers that the transport reaches. Durable, but not caught up, when it resolves. */
  async follow(cluster: ClusterIdentity): Promise<void> {
    const { stores } = this.#deps;
    assert(this.#participant === null, "an agent is in one cluster at a time");
    await stores.forgetCluster();
    await stores.identity.saveCluster(cluster);
    this.#cluster = cluster;
    await this.#startParticipant();
  }

  /** Resumes consensus from the data on disk after a restart. Rejects with `StoreDamaged`. */
  async resume(cluster: ClusterIdentity): Promise<void> {
    assert(this.#participant === null, "an agent is in one cluster at a time");
    this.#cluster = cluster;
    const participant = await this.#startParticipant(null, { resumes: true });
    // The snapshot may be days old. Whatever starts next must not act on it, or on the states that followed it.
    await participant.replayed;
    const { clusterId, incarnation } = cluster;
    this.#deps.log.info({ clusterId, incarnation, applied: this.state.index }, "resumed cluster membership");
  }

  /** Reads the stored registry, even while stopped. Null without a cluster; rejects with `StoreDamaged`. */
  copy(): Promise<LocalRegistryCopy | null> {
    return readStoredCopy(this.#deps.stores);
  }

  /**
   * Replaces all local registry data with this state and makes this agent the only voter; writable on resolve.
   * `onDurable` is called once the change is irreversible, before the new cluster does anything.
   *
   * Rejects if the write fails; the previous cluster then resumes (after `WriteFailed`, once the disk is writable).
   * Rejects with `StoreDamaged` if the stores are damaged.
   */
  async recover(cluster: ClusterIdentity, state: RegistryState, onDurable: () => void): Promise<void> {
    const participant = await this.#swapStores(async () => {
      const { stores, transport } = this.#deps;
      if (this.#damage !== null) throw this.#damage; // Never recover into damaged stores.
      const former = this.#participant;
      const stops = this.#stopCount;
      await former?.stop(new AppError("not_in_cluster", {}));
      try {
        await stores.recover({ identity: cluster, ...recoveredStoreContents(transport.self, state) });
      } catch (error) {
        if (former !== null && this.#stopCount === stops) await this.#resumeFormer(former, error);
        throw error;
      }
      onDurable();
      this.#cluster = cluster;
      if (this.#stopCount !== stops) throw new AppError("not_in_cluster", {});
      return this.#startParticipant();
    });
    await participant.lead(SELF_ELECTION_TIMEOUT_MS);
  }

  /**
   * Stops participating in consensus. The disk keeps its data, and the registry state is still served. Waiting callers
   * get `not_in_cluster` or `outcome_unknown`.
   */
  async stop(): Promise<void> {
    const participant = this.#participant;
    this.#stoppedState = this.state;
    this.#participant = null;
    this.#stopCount += 1;
    await participant?.stop(new AppError("not_in_cluster", {}));
  }

  /** Stops consensus, and removes log, snapshots and cluster identity from the disk. */
  async forget(): Promise<void> {
    await this.stop();
    await this.#deps.stores.forgetCluster();
    this.#stoppedState = emptyState();
    this.#listeners.reset(0);
  }

  get state(): Readonly<RegistryState> {
    return this.#participant?.state ?? this.#stoppedState;
  }

  status(): RegistryStatus {
    const status = this.#participant?.status() ?? NO_CLUSTER_STATUS;
    if (this.#damage !== null) return { ...status, halted: this.#damage.message };
    const full =
      this.#participant?.disk.failure?.full === true ||
      (status.role === "leader" && this.#disk?.space.refuses === true);
    return full ? { ...status, diskFull: this.#diskFull().facts } : status;
  }

  submit<C extends Command>(command: C, options: SubmitOptions): Promise<Submitted<C>> {
    return this.#participant?.submit(command, options) ?? Promise.reject(new AppError("not_in_cluster", {}));
  }

  async readBarrier(options: WaitOptions): Promise<number> {
    return this.#requireParticipant().readBarrier(options);
  }

  async waitForIndex(index: number, options: WaitOptions): Promise<number> {
    return this.#requireParticipant().waitForIndex(index, options);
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

  /** Subscribes to Raft configuration changes. The listener receives all voters, outgoing voters and learners. */
  onVoters(listener: (voters: readonly MemberId[]) => void): Disposable {
    return this.#listeners.onVoters(listener);
  }

  async transferLeadership(timeoutMs: number): Promise<void> {
    await this.#participant?.transferLeadership(timeoutMs);
  }

  async lead(to: MemberId | null): Promise<MemberId> {
    return this.#requireParticipant().requests.lead(to);
  }

  async revokeVote(peer: MemberId): Promise<void> {
    await this.#requireParticipant().requests.revokeVote(peer);
  }

  /** Consensus must not continue from damaged stores. */
  #onDamage(damage: StoreDamaged): void {
    this.#damage = damage;
    this.#participant?.disk.fail(damage);
  }

  /**
   * Reopens the stores and restarts consensus after a failed write. Sequence numbers continue, as the session lasts for
   * the whole process.
   */
  #resumeAfterFailure(disk: StoreDisk): Promise<void> {
    if (this.#swap.needsRestart) return Promise.resolve();
    return this.#swapStores(async () => {
      const former = this.#participant;
      if (disk.failure !== null) former?.disk.fail(disk.failure);
      await former?.stop(this.#unavailableError());
      try {
        await disk.reopen();
        if (former === null || this.#participant !== former) return;
        await this.#swap.check(this.#cluster);
        await this.#startParticipant(former.status().quarantined ? null : former.state);
        this.#deps.log.info(
          { applied: this.state.index },
          "disk is writable again; resumed cluster membership",
        );
      } catch (error) {
        if (error instanceof StoreDamaged) this.#onDamage(error);
        throw error;
      }
    });
  }

  #swapStores<T>(swap: () => Promise<T>): Promise<T> {
    return this.#swap.exclusively(swap, () => this.#unavailableError());
  }

  /** Resumes the previous cluster after a recovery failed to be written. */
  async #resumeFormer(former: Participant, error: unknown): Promise<void> {
    if (error instanceof WriteFailed) former.disk.fail(error);
    else await this.#startParticipant(former.status().quarantined ? null : former.state);
  }

  #unavailableError(): AppError {
    const { leader, missing, halted } = this.status();
    if (this.#participant?.disk.failure?.full === true) return this.#diskFull();
    return new AppError("quorum_lost", { leader, missing }, halted ?? undefined);
  }

  #diskFull(): AppError<"disk_full"> {
    const { self } = this.#deps.transport;
    const host = nameOf(this.state, self);
    const unknown = { host, path: "", free_bytes: 0, needed_bytes: 0 };
    return this.#disk?.space.error(host) ?? new AppError("disk_full", unknown);
  }

  /** Starts consensus. After reopening the stores, pass the state applied so far; see `loadInitialState`. */
  async #startParticipant(
    previousState: Readonly<RegistryState> | null = null,
    how: { readonly resumes?: boolean } = {},
  ): Promise<Participant> {
    const initial = await loadInitialState(this.#deps.stores, previousState);
    this.#participant = new Participant(
      {
        ...this.#deps,
        session: this.#session,
        controllers: this.#controllers,
        listeners: this.#listeners,
        malformed: this.#malformed,
        nextSeq: () => (this.#seq += 1),
        refusal: () => (this.#disk?.space.refuses === true ? this.#diskFull() : null),
        diskFull: () => this.#diskFull(),
      },
      initial,
      this.#options,
    );
    this.#handleRequests();
    this.#participant.start(how);
    if (initial.state !== previousState && initial.state.index > 0)
      this.#listeners.reset(initial.state.index);
    return this.#participant;
  }

  /** Registers the RPC handlers once. The transport cannot unregister them, so they outlive each participant. */
  #handleRequests(): void {
    if (this.#handlesRequests) return;
    this.#handlesRequests = true;
    const { transport } = this.#deps;
    transport.onMessage(CONSENSUS, (from, body) => this.#participant?.onMessage(from, body));
    const participant = (): Participant => this.#requireParticipant();
    RPC.propose.handle(transport, ({ items }, from) => participant().propose(from, items));
    RPC.pull.handle(transport, (request, from, signal) => participant().pull(from, request, signal));
    RPC.readIndex.handle(transport, ({ timeoutMs }, from) => participant().readIndex(from, timeoutMs));
    RPC.stateHash.handle(transport, ({ points }) => ({ point: participant().stateHash(points) }));
    RPC.lead.handle(transport, ({ to }) => participant().requests.serveLead(to));
    RPC.voteOut.handle(transport, ({ peer }) => participant().requests.serveVoteOut(peer));
    RPC.diskSpace.handle(transport, async () => ({ room: await this.#hasDiskSpace() }));
    RPC.snapshot.handle(transport, ({ index, offset }) => participant().snapshot(index, offset));
  }

  async #hasDiskSpace(): Promise<boolean> {
    await this.#disk?.space.measure(); // Measure now, since followers check free space infrequently.
    return this.status().halted === null && this.#disk?.space.enough !== false;
  }

  #requireParticipant(): Participant {
    if (this.#participant === null) throw new AppError("not_in_cluster", {});
    return this.#participant;
  }
}
