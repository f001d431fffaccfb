import { membershipQuery, queryMembership } from "./membership-query-client.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { MembershipQuery } from "#agent/cluster/bootstrap/protocol/membership-query-messages.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { IdentityStore } from "#agent/ports/cluster-stores.ts";
import type { JoinTransport, Transport } from "#agent/ports/mesh-transport.ts";
import {
  isRemoved,
  findNewerIncarnation,
  type MembershipResponse,
} from "#shared/cluster/bootstrap/offline-removal-evidence.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Member } from "#shared/registry/records/member.ts";

/** Interval between checks for lost cluster contact, and the initial delay between membership queries. */
const POLL_INTERVAL_MS = 3000;
/**
 * Maximum backoff between membership queries. Every agent of a leaderless cluster sends them, and the load must not
 * hinder an election.
 */
const PAUSE_MS_MAX = 12_000;
/** Staleness of the local registry beyond which contact with the cluster counts as lost. */
const STALE_MS = 5000;
/** Members queried per check of whether this host was removed. The next check continues with others. */
const PROBED_MAX = 4;
/** Members queried for confirmation once one of them reports that this host was removed. */
const QUERIED_MAX = 16;

interface Deps {
  readonly self: MemberId;
  readonly transport: Pick<JoinTransport, "openJoin"> & Pick<Transport, "refusing">;
  readonly registry: Registry;
  readonly identity: Pick<IdentityStore, "cluster">;
  readonly clock: Clock;
  readonly log: Log;
  /** Whether this host is a member according to its local state. */
  readonly isMember: () => boolean;
  readonly onRemoved: () => Promise<void>;
  /** Called when a member reports that the cluster was recovered without this host. */
  readonly onSuperseded: (peer: MemberId, incarnation: number) => void;
}

/**
 * Detects that this host was removed, or the cluster recovered, while it was offline. Such a host never receives the
 * relevant log entry, so after losing contact for a while it queries members over the join channel.
 * shared/cluster/bootstrap/offline-removal-evidence.ts decides which responses suffice.
 *
 * It probes members that are reachable but refuse a mesh link. Links exist only within one incarnation, so a linked
 * peer still regards this host as a member.
 */
export class RemovalDetector implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #queries: Loop;
  #ticking: Disposable | null = null;
  #rotation = 0;
  /** When contact with the cluster was lost. Monotonic. */
  #lostSinceMs: number | null = null;
  #rounds = 0;
  /** Earliest monotonic time for the next membership queries. */
  #nextMs = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#queries = new Loop(deps, (signal) => this.#queryIfDue(signal), {
      everyMs: POLL_INTERVAL_MS,
      onError: (err) => deps.log.warn({ err }, "failed to query this host's membership"),
    });
  }

  start(): void {
    // Contact is tracked during queries too, because regaining it invalidates their evidence.
    this.#ticking = this.#deps.clock.every(POLL_INTERVAL_MS, () => this.#trackContact());
    this.#queries.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#ticking?.[Symbol.dispose]();
    await this.#queries[Symbol.asyncDispose]();
  }

  #trackContact(): void {
    const nowMs = this.#deps.clock.monotonicMs();
    if (this.#isLost()) this.#lostSinceMs ??= nowMs;
    else [this.#lostSinceMs, this.#rounds, this.#nextMs] = [null, 0, nowMs];
  }

  async #queryIfDue(signal: AbortSignal): Promise<void> {
    const nowMs = this.#deps.clock.monotonicMs();
    if (this.#lostSinceMs === null || nowMs < this.#nextMs) return;
    this.#nextMs = nowMs + backoffMs(this.#rounds, POLL_INTERVAL_MS, PAUSE_MS_MAX);
    this.#rounds += 1;
    await this.#queryMembers(signal);
  }

  #isLost(): boolean {
    const { registry, isMember, self } = this.#deps;
    if (!isMember() || !registry.state.members.has(self) || registry.state.members.size < 2) return false;
    const { leader, ageMs, halted } = registry.status();
    return leader === null && halted === null && (ageMs === null || ageMs > STALE_MS);
  }

  async #queryMembers(signal: AbortSignal): Promise<void> {
    const { registry, identity, self, clock, log, onRemoved, onSuperseded } = this.#deps;
    const cluster = await identity.cluster();
    if (cluster === null) return;
    const others = [...registry.state.members.values()].filter(({ peer }) => peer !== self);
    const rotated = this.#rotated(others);
    const { clusterId, incarnation } = cluster;
    const request = membershipQuery(cluster);
    const query = async (members: readonly Member[]): Promise<MembershipResponse[]> => {
      const responses = await Promise.all(
        members.map((member) => this.#queryMember(member, request, signal)),
      );
      return responses.filter((response) => response !== null);
    };
    const probed = this.#pickProbeTargets(rotated);
    let replies = await query(probed);
    if (replies.some(({ removedAt }) => removedAt !== null)) {
      const rest = rotated.slice(0, QUERIED_MAX).filter((member) => !probed.includes(member));
      replies = [...replies, ...(await query(rest))];
    }
    const own = {
      clusterId,
      incarnation,
      index: registry.state.index,
      others: new Set(others.map(({ peer }) => peer)),
      lostForMs: clock.monotonicMs() - (this.#lostSinceMs ?? clock.monotonicMs()),
    };
    if (signal.aborted) return;
    const newer = findNewerIncarnation(own, replies);
    if (newer !== null) {
      onSuperseded(newer.peer, newer.incarnation);
      return;
    }
    if (!isRemoved(own, replies)) return;
    log.warn({ cluster: clusterId, witnesses: replies.length }, "members report that this host was removed");
    await onRemoved();
  }

  /** Rotates the member list to start with those not queried last time. */
  #rotated(others: readonly Member[]): readonly Member[] {
    const from = this.#rotation % others.length;
    return [...others.slice(from), ...others.slice(0, from)];
  }

  #pickProbeTargets(rotated: readonly Member[]): readonly Member[] {
    const refusing = new Set(this.#deps.transport.refusing());
    const probed = rotated.filter(({ peer }) => refusing.has(peer)).slice(0, PROBED_MAX);
    const last = probed.at(-1);
    if (last !== undefined) this.#rotation = (this.#rotation + rotated.indexOf(last) + 1) % rotated.length;
    return probed;
  }

  async #queryMember(
    { peer, mesh_addrs: meshAddrs }: Member,
    request: MembershipQuery,
    signal: AbortSignal,
  ): Promise<MembershipResponse | null> {
    const reply = await queryMembership(this.#deps, { peer, meshAddrs }, request, signal);
    if (reply === null) return null;
    const { cluster_id: clusterId, incarnation, removed_at: removedAt } = reply;
    return { peer, clusterId, incarnation, removedAt };
  }
}
