import { raceTimeout } from "#agent/lib/timeouts.ts";
import { ClusterYield } from "./split-brain-resolution.ts";
import { PostRecoveryFence } from "./post-recovery-fence.ts";
import { stopAndBackUp, type Participation } from "./stop-and-back-up.ts";
import type { SplitBrainTracker } from "./split-brain-tracker.ts";
import { RemovalDetector } from "./removal-detector.ts";
import type { Backups } from "#agent/ports/registry-backup.ts";
import type { Bootstrap, Departure as DeparturePort, YieldResult } from "#agent/ports/bootstrap.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry, SubmitOptions, Voting } from "#agent/ports/registry.ts";
import type { IdentityStore } from "#agent/ports/cluster-stores.ts";
import type { JoinTransport, Transport } from "#agent/ports/mesh-transport.ts";
import { DISSOLVE_CLUSTER_ADVICE } from "#shared/cluster/bootstrap/join-leave-advice-messages.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { instancesByName, hasUnreplicatedData, assignedHostOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { unreplicatedVolumesOn } from "#shared/registry/queries/volumes.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

/** Timeout for this host to return to `idle` after its removal from the cluster. */
const IDLE_MS_MAX = 10_000;
/** Time for this host's leave announcement to reach the other members before it is removed. */
const LEAVE_DELAY_MS = 400;
const COMMIT_TIMEOUT_MS = 10_000;

const REASONS = {
  left: "this host left its cluster; it can now create or join a cluster",
  removed: "this host was removed from its cluster; it can now create or join a cluster",
  away: "this host was removed from its cluster while it was offline; it can now create or join a cluster",
} as const;

export interface DepartureDeps {
  readonly self: MemberId;
  readonly transport: Pick<JoinTransport, "openJoin"> &
    Pick<Transport, "connected" | "refusing" | "onPeer" | "request" | "onRequest">;
  readonly registry: Registry;
  readonly participation: Participation;
  readonly split: Pick<SplitBrainTracker, "current" | "isYielding" | "report">;
  readonly backups: Pick<Backups, "save">;
  readonly voting: Voting;
  readonly identity: Pick<IdentityStore, "cluster">;
  readonly membership: { isAlive(peer: MemberId): boolean; leave(): void; stay(): void };
  readonly bootstrap: Bootstrap & {
    removed(reason: string, how?: { readonly clusterGoesOn: boolean }): Promise<void>;
  };
  readonly clock: Clock;
  readonly log: Log;
}

/**
 * Handles every way of leaving a cluster: leaving voluntarily, removing a member, being removed, missing a recovery
 * (`PostRecoveryFence`), and resolving a split brain (`ClusterYield`). A member that leaves or is removed loses its vote first, so
 * quorum never depends on a departed host.
 */
export class Departure implements DeparturePort, AsyncDisposable {
  readonly #deps: DepartureDeps;
  readonly #removalDetector: RemovalDetector;
  readonly #fence: PostRecoveryFence;
  readonly #yield: ClusterYield;
  readonly #watches: Disposable[] = [];
  #leaving = false;

  constructor(deps: DepartureDeps) {
    this.#deps = deps;
    this.#fence = new PostRecoveryFence(deps);
    this.#yield = new ClusterYield(deps);
    this.#removalDetector = new RemovalDetector({
      ...deps,
      isMember: () => deps.bootstrap.state.name === "completed",
      onRemoved: () =>
        deps.bootstrap.removed(this.#leaving ? REASONS.left : REASONS.away, { clusterGoesOn: true }),
      onSuperseded: (peer, incarnation) => this.#fence.onNewerIncarnation(peer, incarnation),
    });
  }

  start(): void {
    const { registry, self } = this.#deps;
    this.#watches.push(
      registry.watch(["members"], (changes) => {
        // A snapshot, or the entries replayed at startup, may already contain this host's removal.
        if (changes === null) this.#checkForRemoval();
        else if (changes.some(({ op, id }) => op === "delete" && id === self))
          this.#onRemoved(REASONS.removed);
      }),
    );
    this.#checkForRemoval();
    this.#fence.start();
    this.#yield.start();
    this.#removalDetector.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const watch of this.#watches) watch[Symbol.dispose]();
    await this.#fence[Symbol.asyncDispose]();
    await this.#yield[Symbol.asyncDispose]();
    await this.#removalDetector[Symbol.asyncDispose]();
  }

  async leave({ force, ...options }: SubmitOptions & { readonly force?: boolean }): Promise<void> {
    const { registry, membership, voting, bootstrap, clock, self } = this.#deps;
    const refuse = (reason: string): AppError =>
      new AppError("change_refused", { what: "leave the cluster", reason });
    const isLast = registry.state.members.size === 1;
    if (isLast && force !== true) throw refuse(`this host is the last member; ${DISSOLVE_CLUSTER_ADVICE}`);
    if (this.#leaving) throw refuse("this host is already leaving");
    if (force !== true) this.#requireNoUnreplicatedDisks(self, "leave the cluster");
    this.#leaving = true;
    try {
      if (isLast) {
        await this.#dissolveCluster();
        return;
      }
      const { leader, config } = registry.status();
      if (leader === self && config.voters.length > 1) await voting.lead(null);
      await voting.revokeVote(self);
      membership.leave();
      await clock.sleep(LEAVE_DELAY_MS);
      await this.#removeMember(self, options).catch((error: unknown) => {
        // This host was removed, but the other members disconnected before responding.
        if (bootstrap.state.name === "idle") return;
        // Withdraw the leave announcement, or this member could never be a voter again. Harmless if the removal commits
        // later.
        membership.stay();
        throw error;
      });
      await this.#waitUntilIdle();
    } finally {
      this.#leaving = false;
    }
  }

  async remove(
    peer: MemberId,
    { force, ...options }: SubmitOptions & { readonly force: boolean },
  ): Promise<void> {
    const { registry, membership, voting, self } = this.#deps;
    const { members } = registry.state;
    const name = nameOf(registry.state, peer);
    if (members.size === 1 && members.has(peer)) {
      const reason = `the host is the last member of the cluster; ${DISSOLVE_CLUSTER_ADVICE}`;
      throw new AppError("change_refused", { what: `remove ${name}`, reason });
    }
    if (members.size > 1) {
      // Removing a live member needs force even if it is this host, so that every agent responds alike.
      if ((peer === self || membership.isAlive(peer)) && !force) {
        const reason = "the host is alive; run `muster leave` on it, or use --force";
        throw new AppError("change_refused", { what: `remove ${name}`, reason });
      }
      if (!force) this.#requireNoUnreplicatedDisks(peer, `remove ${name}`);
      if (peer === self) return this.leave({ ...options, force });
      const { voters, outgoing, learners } = registry.status().config;
      if ([...voters, ...outgoing, ...learners].includes(peer)) await voting.revokeVote(peer);
    }
    await this.#removeMember(peer, options);
  }

  async yieldIncarnation(): Promise<YieldResult> {
    const yielded = await this.#yield.yield();
    await this.#waitUntilIdle();
    return yielded;
  }

  #requireNoUnreplicatedDisks(peer: MemberId, what: string): void {
    const { state } = this.#deps.registry;
    const volumes = unreplicatedVolumesOn(state, peer).map(({ name }) => name);
    if (volumes.length > 0) {
      const first = this.#deps.membership.isAlive(peer) ? "drain it first" : "bring it back";
      const reason = `the host stores the only current copy of the volumes ${formatNameList(volumes)}; ${first}, or use --force`;
      throw new AppError("change_refused", { what, reason });
    }
    const bound = instancesByName(state).filter(
      (one) => assignedHostOf(one) === peer && hasUnreplicatedData(state, one),
    );
    if (bound.length === 0) return;
    const names = bound.slice(0, REFUSAL_NAMES_MAX).map(({ name }) => name);
    const more = bound.length > names.length ? ` and ${bound.length - names.length} more` : "";
    const ways = this.#deps.membership.isAlive(peer)
      ? "move or delete them first"
      : "rebuild them on another host (`muster instances rebuild`), delete them (`muster instances delete --force`)";
    const reason = `the host stores unreplicated disks of the instances ${names.join(", ")}${more}; ${ways}, or use --force`;
    throw new AppError("change_refused", { what, reason });
  }

  async #dissolveCluster(): Promise<void> {
    const { participation, bootstrap, log } = this.#deps;
    const { identity, path } = await stopAndBackUp(this.#deps);
    log.warn({ backup: path }, "dissolving the cluster; this host is its last member");
    try {
      await bootstrap.removed(`this host dissolved its cluster; the registry is saved in the backup ${path}`);
    } catch (error) {
      await participation.resume(identity);
      throw error;
    }
    await this.#waitUntilIdle();
  }

  async #removeMember(peer: MemberId, options: SubmitOptions): Promise<void> {
    const { registry } = this.#deps;
    await submitOrThrow(
      registry,
      { type: "member.remove", peer },
      { timeoutMs: COMMIT_TIMEOUT_MS, ...options },
    );
  }

  #checkForRemoval(): void {
    const { registry, bootstrap, self } = this.#deps;
    if (bootstrap.state.name === "completed" && registry.state.tombstones.has(self))
      this.#onRemoved(REASONS.away);
  }

  #onRemoved(how: string): void {
    const { bootstrap, log } = this.#deps;
    const reason = this.#leaving ? REASONS.left : how;
    log.warn({ reason }, "no longer a cluster member");
    bootstrap.removed(reason, { clusterGoesOn: true }).catch((error: unknown) => {
      log.error({ err: error }, "failed to persist the removal from the cluster; restart the agent");
    });
  }

  /** Resolves when this host has saved that it is in no cluster. */
  async #waitUntilIdle(): Promise<void> {
    const { bootstrap, clock } = this.#deps;
    const idle = Promise.withResolvers<void>();
    using _watch = bootstrap.onChange(({ name }) => {
      if (name === "idle") idle.resolve();
    });
    if (bootstrap.state.name !== "idle") await raceTimeout(clock, IDLE_MS_MAX, idle.promise);
  }
}
