import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { ClusterRuntime, LocalRegistryCopy, Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { PeerAddresses, Transport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isVacant } from "#shared/registry/queries/rehearsal.ts";

/** The registry plus its lifecycle methods. Implemented in agent/cluster/registry/registry-node.ts. */
interface OwnedRegistry extends Registry {
  create(cluster: ClusterIdentity): Promise<void>;
  follow(cluster: ClusterIdentity): Promise<void>;
  resume(cluster: ClusterIdentity): Promise<void>;
  copy(): Promise<LocalRegistryCopy | null>;
  recover(cluster: ClusterIdentity, state: RegistryState, onDurable: () => void): Promise<void>;
  stop(): Promise<void>;
  forget(): Promise<void>;
  onVoters(listener: (voters: readonly MemberId[]) => void): Disposable;
}

/**
 * How long a removed member stays connected so that it learns of its removal. Also the maximum delay before a member
 * removed as untrusted is cut off.
 */
const LINGER_MS = 2000;
/**
 * Minimum interval between member list updates. At startup the log replay adds members one by one, and each would
 * change which neighbours the agent dials.
 */
const MEMBER_UPDATE_INTERVAL_MS = 250;

interface Deps {
  readonly registry: OwnedRegistry;
  readonly clock: Clock;
  readonly transport: Pick<Transport, "self" | "setCluster" | "replicas" | "dropIfUnresponsive">;
  readonly membership: Pick<Membership, "view" | "onChange"> & {
    replicas(members: readonly { peer: MemberId; name: string }[], voters: readonly MemberId[]): void;
  };
}

/**
 * Keeps the mesh, membership and registry consistent about the cluster's identity and members. Members come from the
 * registry or, until it is replicated, from the contacts given at join.
 *
 * Addresses come from both the registry and each host's own report. Reports spread without quorum, so an agent that
 * reaches one member finds all others, even if every address has changed and nothing can be committed yet.
 */
export class Cluster implements ClusterRuntime, Disposable {
  readonly #deps: Deps;
  readonly #subscriptions: readonly Disposable[];
  #identity: ClusterIdentity | null = null;
  #voters: readonly MemberId[] = [];
  /** Peer addresses last passed to the mesh. */
  #knownPeers: ReadonlyMap<MemberId, PeerAddresses> = new Map();
  readonly #changes: Debouncer;
  /** Recently removed members, which stay connected briefly to learn of their removal. */
  readonly #lingering = new Map<MemberId, PeerAddresses>();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#changes = new Debouncer(deps, () => this.#publishMembers(), { everyMs: MEMBER_UPDATE_INTERVAL_MS });
    this.#subscriptions = [
      deps.registry.watch(["members"], (changes) => {
        if (changes === null) this.#changes.runNow();
        else this.#changes.schedule();
      }),
      deps.registry.onVoters((voters) => {
        this.#voters = voters;
        this.#changes.schedule();
      }),
      deps.membership.onChange((peer) => {
        if (deps.membership.view(peer).liveness === "dead") deps.transport.dropIfUnresponsive(peer);
        const known = this.#knownPeers.get(peer)?.meshAddrs;
        if (
          known !== undefined &&
          this.#reportedAddresses(peer).some((address) => !known.includes(address))
        ) {
          this.#changes.runNow();
        }
      }),
    ];
  }

  get registry(): Registry {
    return this.#deps.registry;
  }

  /** The identity of this agent's cluster, or null if it is not in one. */
  get identity(): ClusterIdentity | null {
    return this.#identity;
  }

  async found(cluster: ClusterIdentity): Promise<void> {
    this.#enter(cluster);
    await this.#deps.registry.create(cluster);
  }

  async follow(cluster: ClusterIdentity): Promise<void> {
    this.#enter(cluster);
    await this.#deps.registry.follow(cluster);
  }

  /** Resumes cluster membership from the state on disk after a restart. Rejects with `StoreDamaged`. */
  async resume(cluster: ClusterIdentity): Promise<void> {
    this.#enter(cluster);
    await this.#deps.registry.resume(cluster);
    this.#changes.runNow();
  }

  copy(): Promise<LocalRegistryCopy | null> {
    return this.#deps.registry.copy();
  }

  /**
   * Announces the new cluster incarnation only once it is durable, because peers that see it abandon the old one
   * permanently.
   */
  async recover(cluster: ClusterIdentity, state: RegistryState): Promise<void> {
    await this.#deps.registry.recover(cluster, state, () => this.#enter(cluster));
  }

  /** Stops participating in the cluster but keeps the data on disk. */
  async stop(): Promise<void> {
    await this.#deps.registry.stop();
  }

  async forget(): Promise<void> {
    this.#identity = null;
    this.#knownPeers = new Map();
    this.#lingering.clear();
    await this.#deps.registry.forget();
    this.#deps.transport.setCluster(null);
    this.#deps.transport.replicas([]);
    this.#deps.membership.replicas([], []);
  }

  [Symbol.dispose](): void {
    this.#changes[Symbol.dispose]();
    for (const watch of this.#subscriptions) watch[Symbol.dispose]();
  }

  #enter(cluster: ClusterIdentity): void {
    this.#identity = cluster;
    const { clusterId, incarnation, lineage } = cluster;
    this.#deps.transport.setCluster({
      clusterId,
      incarnation,
      ...(lineage === undefined ? {} : { lineage }),
    });
    this.#changes.runNow();
  }

  #publishMembers(): void {
    const identity = this.#identity;
    if (identity === null) return;
    const { registry, transport, membership } = this.#deps;
    const members = [...registry.state.members.values()].filter((one) => !isVacant(one));
    const known = new Map<MemberId, PeerAddresses>();
    if (!registry.state.members.has(transport.self)) {
      for (const contact of identity.contacts) known.set(contact.peer, contact);
    }
    for (const { peer, mesh_addrs } of members) {
      known.set(peer, { peer, meshAddrs: [...new Set([...this.#reportedAddresses(peer), ...mesh_addrs])] });
    }
    known.delete(transport.self);
    for (const [peer, addresses] of this.#knownPeers) {
      if (!known.has(peer) && registry.state.tombstones.has(peer)) void this.#linger(peer, addresses);
    }
    this.#knownPeers = known;
    // Membership decides which peers are dialed. A registry that lacks this host is still incomplete, so the join
    // contacts are used instead.
    const { state } = registry;
    if (state.members.has(transport.self) || state.tombstones.has(transport.self)) {
      membership.replicas(
        members.map(({ peer, name }) => ({ peer, name })),
        this.#voters,
      );
    } else {
      membership.replicas(
        [],
        identity.contacts.map(({ peer }) => peer),
      );
    }
    transport.replicas([...known.values(), ...this.#lingering.values()]);
  }

  async #linger(peer: MemberId, addresses: PeerAddresses): Promise<void> {
    this.#lingering.set(peer, addresses);
    await this.#deps.clock.sleep(LINGER_MS);
    if (this.#lingering.get(peer) !== addresses) return;
    this.#lingering.delete(peer);
    this.#deps.transport.replicas([...this.#knownPeers.values(), ...this.#lingering.values()]);
  }

  #reportedAddresses(peer: MemberId): readonly string[] {
    return this.#deps.membership.view(peer).report?.meshAddrs ?? [];
  }
}
