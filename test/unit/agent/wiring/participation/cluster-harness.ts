import { Departure } from "#agent/cluster/bootstrap/leaving/member-departure.ts";
import { SplitBrainTracker } from "#agent/cluster/bootstrap/leaving/split-brain-tracker.ts";
import { NonMemberServer } from "#agent/cluster/bootstrap/non-member-server.ts";
import { Cluster } from "#agent/wiring/cluster-membership-sync.ts";
import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { MembershipDriver } from "#agent/cluster/membership/swim-driver.ts";
import type { JoinTransport } from "#agent/ports/mesh-transport.ts";
import { RegistryNode } from "#agent/cluster/registry/registry-node.ts";
import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh, type FakeTransport } from "#test/support/fakes/fake-mesh.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { FakeBackups, proofs, scram } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { FakeJoinNetwork } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";

export const BY = { by: "admin" } as const;
const identity = (uid: number) => ({ clusterId: "c1", incarnation: 1, uid, contacts: [] });

/** Runs members with real consensus and leave logic, but fake bootstrap, on a partitionable network. */
export class ClusterHarness {
  readonly clock = new FakeClock();
  readonly mesh = new FakeMesh({ clock: this.clock });
  readonly #joinNetwork = new FakeJoinNetwork();
  readonly #prng = new Prng(3);

  /** Creates an agent on `disk`, replacing any previous agent of that host. */
  agent(n: number, disk = new MemoryDisk()) {
    const peer = `peer-${n}`;
    const { clock } = this;
    const transport = this.#transportOf(this.mesh.join(peer));
    const log = new RecordingLog();
    const stores = openMemoryStores(disk);
    const deps = { self: peer, transport, clock, log, random: () => this.#prng.next() };
    const membership = new MembershipDriver(deps, { starts: 1 });
    const replica = new RegistryNode({
      ...deps,
      stores,
      createCore: (options, start) => new RaftCore(options, start),
      membership: { isAlive: () => true, view: () => ({ clockOffsetMs: null }) },
      session: 1,
    });
    const cluster = new Cluster({ registry: replica, transport, membership, clock });
    const split = new SplitBrainTracker({ ...deps, registry: replica, identity: () => cluster.identity });
    const at = { startedAt: epochMs(0), endedAt: epochMs(0) };
    const bootstrap = new FakeBootstrap({ at: epochMs(0) });
    bootstrap.state = { name: "completed", action: "join_cluster", attempt: 1, ...at };
    const removed = async (reason: string): Promise<void> => {
      await cluster.forget();
      bootstrap.state = { name: "idle", reason };
    };
    const backups = new FakeBackups();
    const member = { ...deps, registry: replica, identity: stores.identity, split };
    split.start();
    new NonMemberServer({
      ...member,
      scram,
      proofs,
      loginThrottle: new QueuedLoginThrottle({ clock }),
      isMember: () => bootstrap.state.name === "completed",
      isAlive: () => true,
      copies: { handle: () => Promise.reject(new Error("nobody asks for copies here")) },
    }).start();
    const departure = new Departure({
      ...member,
      participation: cluster,
      backups,
      voting: replica,
      membership: { isAlive: () => true, leave: () => undefined, stay: () => undefined },
      bootstrap: Object.assign(bootstrap, { removed }),
    });
    departure.start();
    return { n, peer, disk, log, replica, cluster, bootstrap, backups, split, departure };
  }

  /** Stops a host and keeps its disk. */
  async down({ peer, cluster, departure }: Agent): Promise<void> {
    this.mesh.leave(peer);
    await this.wait(departure[Symbol.asyncDispose]());
    await this.wait(cluster.stop());
  }

  /** Restarts a stopped host from its disk. */
  async up({ n, disk }: Agent): Promise<Agent> {
    const agent = this.agent(n, disk);
    const own = await openMemoryStores(disk).identity.cluster();
    if (own !== null) await this.wait(agent.cluster.resume(own));
    return agent;
  }

  async wait<T>(promise: Promise<T>): Promise<T> {
    let open = true;
    const seen = promise.finally(() => (open = false));
    seen.catch(() => undefined);
    await this.clock.until(() => !open);
    return seen;
  }

  /** Starts `count` voters and waits until all have replicated a zone named "before". */
  async startVoters(count: number): Promise<Agent[]> {
    const agents = Array.from({ length: count }, (_, i) => this.agent(i + 1));
    const [first, ...others] = agents as [Agent, ...Agent[]];
    await this.wait(first.cluster.found(identity(1)));
    await this.wait(first.replica.submit(makeCluster(makeMember(1)), BY));
    for (const { n, cluster, peer } of others) {
      await this.wait(first.replica.submit({ type: "member.add", member: makeMember(n) }, BY));
      await this.wait(cluster.follow(identity(n)));
      await this.wait(first.replica.submit({ type: "member.activate", peer }, BY));
    }
    await this.clock.until(() =>
      agents.every(({ replica }) => replica.status().config.voters.length === count),
    );
    await this.write(first, "before");
    await this.clock.until(() => agents.every((agent) => zonesOf(agent).includes("before")));
    return agents;
  }

  async write({ replica }: Agent, zone: string): Promise<void> {
    const { result } = await this.wait(replica.submit({ type: "zone.create", name: zone }, BY));
    if (!result.ok) throw AppError.of(result.refusal);
  }

  /** Forces a recovery on one host, as an operator would, regardless of the other hosts. */
  async recover({ n, cluster }: Agent): Promise<void> {
    const copy = await this.wait(cluster.copy());
    if (copy === null) throw new Error("nothing is held");
    const at = this.clock.now();
    const incarnation = copy.identity.incarnation + 1;
    const state = recoverState(copy.state, { member: makeMember(n), uid: null, at, incarnation });
    const recoveries = [{ incarnation: copy.identity.incarnation, index: copy.state.index, at }];
    await this.wait(
      cluster.recover({ ...copy.identity, incarnation, lineage: `of ${n}`, recoveries }, state),
    );
  }

  #transportOf(node: FakeTransport): FakeTransport & JoinTransport {
    const joinTransport = this.#joinNetwork.transportOf(node.self, []);
    const { mesh } = this;
    return Object.assign(node, joinTransport, {
      openJoin: (...[target, signal]: Parameters<JoinTransport["openJoin"]>) => {
        const { peer } = target;
        if (!mesh.open(node.self, peer)) return Promise.reject(new AppError("peer_unreachable", { peer }));
        return joinTransport.openJoin(target, signal);
      },
    });
  }
}

export type Agent = ReturnType<ClusterHarness["agent"]>;

export const zonesOf = ({ replica }: Agent): string[] =>
  [...replica.state.zones.values()].map(({ name }) => name);
