import { ClusterYield } from "./cluster-yield.ts";
import { Fence } from "./fence.ts";
import { endPart, type Participation } from "./give-way.ts";
import type { KnownSplit } from "./known-split.ts";
import { MembershipCheck } from "./membership-check.ts";
import type { Backups } from "#agent/ports/backup.ts";
import type { Bootstrap, Departure as DeparturePort, Yielded } from "#agent/ports/bootstrap.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry, SubmitOptions, Voting } from "#agent/ports/registry.ts";
import type { IdentityStore } from "#agent/ports/store.ts";
import type { StrangerTransport, Transport } from "#agent/ports/transport.ts";
import { GIVE_UP } from "#shared/bootstrap/ways-out.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { instancesByName, isIrreplaceable, placeOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/** Longest wait for this host to return to `idle` after the cluster has removed it. Milliseconds. */
const IDLE_MS_MAX = 10_000;
/** Time for the other members to learn that this host leaves before it is removed. Milliseconds. */
const GOODBYE_MS = 400;
/** Longest wait for the commit of a removal. Milliseconds. */
const COMMIT_MS_MAX = 10_000;

const REASONS = {
  left: "this host left its cluster; it can create or join one anew",
  removed: "this host was removed from its cluster; it can create or join one anew",
  away: "this host was removed from its cluster while it was away; it can create or join one anew",
} as const;

export interface DepartureDeps {
  readonly self: MemberId;
  readonly transport: Pick<StrangerTransport, "openJoin"> &
    Pick<Transport, "connected" | "refusing" | "onPeer" | "request" | "onRequest">;
  readonly registry: Registry;
  readonly participation: Participation;
  readonly split: Pick<KnownSplit, "current" | "givesWay" | "met">;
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
 * All ways out of a cluster: this host leaves, removes another member, is removed itself, learns that the cluster was recovered
 * without it (Fence), or gives way with its whole incarnation (ClusterYield). A member that leaves or is removed loses its vote first, so
 * that no majority ever depends on a host that is gone.
 */
export class Departure implements DeparturePort, AsyncDisposable {
  readonly #deps: DepartureDeps;
  readonly #membershipCheck: MembershipCheck;
  readonly #fence: Fence;
  readonly #yield: ClusterYield;
  readonly #watches: Disposable[] = [];
  #leaving = false;

  constructor(deps: DepartureDeps) {
    this.#deps = deps;
    this.#fence = new Fence(deps);
    this.#yield = new ClusterYield(deps);
    this.#membershipCheck = new MembershipCheck({
      ...deps,
      isMember: () => deps.bootstrap.state.name === "completed",
      onRemoved: () =>
        deps.bootstrap.removed(this.#leaving ? REASONS.left : REASONS.away, { clusterGoesOn: true }),
      onOutlived: (peer, incarnation) => this.#fence.outlived(peer, incarnation),
    });
  }

  /** Begins to watch for this host's own removal. */
  start(): void {
    const { registry, self } = this.#deps;
    this.#watches.push(
      registry.watch(["members"], (changes) => {
        // A copy of the registry, or what was caught up with at the start, may hold the removal already.
        if (changes === null) this.#lookForRemoval();
        else if (changes.some(({ op, id }) => op === "delete" && id === self)) this.#removed(REASONS.removed);
      }),
    );
    this.#lookForRemoval();
    this.#fence.start();
    this.#yield.start();
    this.#membershipCheck.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const watch of this.#watches) watch[Symbol.dispose]();
    await this.#fence[Symbol.asyncDispose]();
    await this.#yield[Symbol.asyncDispose]();
    await this.#membershipCheck[Symbol.asyncDispose]();
  }

  async leave({ force, ...options }: SubmitOptions & { readonly force?: boolean }): Promise<void> {
    const { registry, membership, voting, bootstrap, clock, self } = this.#deps;
    const refuse = (reason: string): AppError =>
      new AppError("change_refused", { what: "leave the cluster", reason });
    const isLast = registry.state.members.size === 1;
    if (isLast && force !== true) throw refuse(`this host is the last member of it; ${GIVE_UP}`);
    if (this.#leaving) throw refuse("it is leaving already");
    if (force !== true) this.#demandNoDisks(self, "leave the cluster");
    this.#leaving = true;
    try {
      if (isLast) {
        await this.#giveUp();
        return;
      }
      const { leader, config } = registry.status();
      if (leader === self && config.voters.length > 1) await voting.lead(null);
      await voting.voteOut(self);
      membership.leave();
      await clock.sleep(GOODBYE_MS);
      await this.#removeMember(self, options).catch((error: unknown) => {
        // Removed all the same: the others hung up before they could answer.
        if (bootstrap.state.name === "idle") return;
        // Withdraw the announcement, or this member would never get a vote again. If the removal is committed later, this does no harm.
        membership.stay();
        throw error;
      });
      await this.#untilIdle();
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
      const reason = `it is the last member of the cluster; ${GIVE_UP}`;
      throw new AppError("change_refused", { what: `remove ${name}`, reason });
    }
    if (members.size > 1) {
      // Also for this host itself: every agent must give the same answer, wherever the request is sent.
      if ((peer === self || membership.isAlive(peer)) && !force) {
        const reason = "it is alive; let it leave by itself, or force its removal";
        throw new AppError("change_refused", { what: `remove ${name}`, reason });
      }
      if (!force) this.#demandNoDisks(peer, `remove ${name}`);
      if (peer === self) return this.leave({ ...options, force });
      const { voters, outgoing, learners } = registry.status().config;
      if ([...voters, ...outgoing, ...learners].includes(peer)) await voting.voteOut(peer);
    }
    await this.#removeMember(peer, options);
  }

  async giveWay(): Promise<Yielded> {
    const yielded = await this.#yield.yield();
    await this.#untilIdle();
    return yielded;
  }

  /** Instances whose disks only this member has would be lost with it. */
  #demandNoDisks(peer: MemberId, what: string): void {
    const instances = instancesByName(this.#deps.registry.state);
    const bound = instances.filter((one) => isIrreplaceable(one) && placeOf(one) === peer);
    if (bound.length === 0) return;
    const names = bound.slice(0, REFUSAL_NAMES_MAX).map(({ name }) => name);
    const more = bound.length > names.length ? ` and ${bound.length - names.length} more` : "";
    const ways = this.#deps.membership.isAlive(peer)
      ? "move or delete them first"
      : "muster instances remake makes them anew elsewhere, and muster instances delete --force deletes them";
    const reason = `it alone has the disks of the instances ${names.join(", ")}${more}; ${ways}, or force it`;
    throw new AppError("change_refused", { what, reason });
  }

  /** Ends the cluster, of which this host is all that there is. */
  async #giveUp(): Promise<void> {
    const { participation, bootstrap, log } = this.#deps;
    const { identity, path } = await endPart(this.#deps);
    log.warn({ backup: path }, "this host gives its cluster up");
    try {
      await bootstrap.removed(`this host gave its cluster up; what it held is in the backup ${path}`);
    } catch (error) {
      await participation.resume(identity);
      throw error;
    }
    await this.#untilIdle();
  }

  async #removeMember(peer: MemberId, options: SubmitOptions): Promise<void> {
    const { registry } = this.#deps;
    const { result } = await registry.submit(
      { type: "member.remove", peer },
      { timeoutMs: COMMIT_MS_MAX, ...options },
    );
    if (!result.ok) throw AppError.of(result.refusal);
  }

  #lookForRemoval(): void {
    const { registry, bootstrap, self } = this.#deps;
    if (bootstrap.state.name === "completed" && registry.state.tombstones.has(self))
      this.#removed(REASONS.away);
  }

  #removed(how: string): void {
    const { bootstrap, log } = this.#deps;
    const reason = this.#leaving ? REASONS.left : how;
    log.warn({ reason }, "out of the cluster");
    bootstrap.removed(reason, { clusterGoesOn: true }).catch((error: unknown) => {
      log.error({ err: error }, "out of the cluster, but the disk could not be told; restart the agent");
    });
  }

  /** Resolves when this host has saved that it is in no cluster. */
  async #untilIdle(): Promise<void> {
    const { bootstrap, clock } = this.#deps;
    const idle = Promise.withResolvers<void>();
    using _watch = bootstrap.onChange(({ name }) => {
      if (name === "idle") idle.resolve();
    });
    if (bootstrap.state.name === "idle") return;
    const over = new AbortController();
    const late = clock.sleep(IDLE_MS_MAX, over.signal);
    late.catch(() => undefined);
    await Promise.race([idle.promise, late]);
    over.abort();
  }
}
