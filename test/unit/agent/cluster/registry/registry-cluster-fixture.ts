import { StalledJoinController } from "#agent/controllers/stalled-joins.ts";
import { FailedMemberController } from "#agent/controllers/failed-members.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { RulesLevelController } from "#agent/controllers/rules-level-upgrade.ts";
import { TaskReassignmentController } from "#agent/controllers/task-reassignment.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LocalRegistryCopy, Submitted } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { RegistryNodeOptions } from "#agent/cluster/registry/options-and-defaults.ts";
import { RegistryNode } from "#agent/cluster/registry/registry-node.ts";
import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import type { CoreOptions, CoreStart } from "#shared/cluster/consensus/raft-interface.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

/** One agent's registry node, disk and logger. The disk survives restarts of the node. */
export interface Host {
  readonly peer: string;
  readonly n: number;
  readonly disk: MemoryDisk;
  readonly log: RecordingLog;
  replica: RegistryNode;
  diskMonitor: AsyncDisposable;
  up: boolean;
  /** The agent's local health score, from 0 (healthy) to 8. */
  score: number;
  /** How far the host's wall clock is ahead of the true time. */
  clockAheadMs: number;
  /** Total number of ticks delivered to the host's Raft core, across restarts. */
  ticks: number;
}

const identity = (uid: number): ClusterIdentity => ({ clusterId: "c1", incarnation: 1, uid, contacts: [] });

/** A real `RaftCore` that invokes a callback on every tick. */
export class TickCountingCore extends RaftCore {
  readonly #onTick: () => void;

  constructor(options: CoreOptions, start: CoreStart, onTick: () => void) {
    super(options, start);
    this.#onTick = onTick;
  }

  override tick(): void {
    this.#onTick();
    super.tick();
  }
}

/** Options for the registry nodes and the leader's controllers. */
type Options = Partial<RegistryNodeOptions> & { readonly joiningMs?: number };

/**
 * Test cluster of real registry nodes with an in-memory mesh, disks and clock. Hosts are numbered from 1, and host 1
 * creates the cluster.
 */
export class RegistryCluster {
  readonly clock = new FakeClock();
  readonly mesh = new FakeMesh({ clock: this.clock });
  readonly hosts: Host[] = [];
  readonly #options: Options;
  readonly #random: Prng;

  constructor(options: Options = {}, seed = 1) {
    this.#options = options;
    this.#random = new Prng(seed);
  }

  /** Creates a cluster of `count` active members and waits until the voter set is stable. */
  static async form(count: number, options: Options = {}): Promise<RegistryCluster> {
    const replicas = new RegistryCluster(options);
    await replicas.createCluster();
    for (let n = 2; n <= count; n += 1) await replicas.join();
    await replicas.settled();
    return replicas;
  }

  async createCluster(create = makeCluster): Promise<Host> {
    const host = await this.#addHost(1);
    await this.wait(host.replica.create(identity(1)));
    const created = await this.write(host, create(makeMember(1, { peer: host.peer })));
    if (!created.result.ok) throw new Error("the cluster was not created");
    return host;
  }

  /**
   * Adds a host through the first running member, starts its replication and activates it. `wantUid` replaces the
   * member with that UID; `activates: false` leaves the host in the joining state.
   */
  async join({ wantUid, activates = true }: { wantUid?: number; activates?: boolean } = {}): Promise<Host> {
    const host = await this.#addHost(this.hosts.length + 1);
    const member = makeMember(host.n, { peer: host.peer });
    const place = wantUid === undefined ? {} : { want_uid: wantUid };
    const added = await this.write(this.anyUp(host), { type: "member.add", member, ...place });
    if (!added.result.ok) throw new Error(`the join was refused: ${added.result.refusal.kind}`);
    await this.wait(host.replica.follow(identity(wantUid ?? host.n)));
    if (activates) await this.activate(host);
    return host;
  }

  async activate(host: Host): Promise<void> {
    await this.write(this.anyUp(host), { type: "member.activate", peer: host.peer });
  }

  async #addHost(n: number): Promise<Host> {
    const host: Host = {
      peer: `peer-${n}`,
      n,
      disk: new MemoryDisk(),
      log: new RecordingLog(),
      up: true,
      score: 0,
      clockAheadMs: 0,
      ticks: 0,
      replica: undefined as unknown as RegistryNode,
      diskMonitor: new AsyncDisposableStack(),
    };
    await this.#boot(host);
    this.hosts.push(host);
    return host;
  }

  async #boot(host: Host): Promise<void> {
    const stores = openMemoryStores(host.disk);
    const { log } = host;
    const membership = {
      isAlive: (peer: string) => this.hosts.some((other) => other.peer === peer && other.up),
      self: () => ({ score: host.score, loopDelayMs: 0 }),
      view: (peer: string) => {
        const other = this.hosts.find((one) => one.peer === peer);
        return { clockOffsetMs: other === undefined ? null : other.clockAheadMs - host.clockAheadMs };
      },
    };
    host.replica = new RegistryNode(
      {
        transport: this.mesh.join(host.peer),
        stores,
        clock: clockOf(this.clock, host),
        log,
        random: () => this.#random.next(),
        createCore: (options, start) => {
          const onTick = (): number => (host.ticks += 1);
          return new TickCountingCore(options, start, onTick);
        },
        membership,
        controllers: (registry) => [
          new StalledJoinController(
            { registry, log },
            { self: host.peer, joiningMs: this.#options.joiningMs },
          ),
          new FailedMemberController({ registry, membership, log }),
          new RulesLevelController({ registry, clock: this.clock, log }),
          new JobController({ registry, log }),
          new TaskReassignmentController({ registry, membership, log }),
        ],
        session: (await stores.identity.host()).starts,
      },
      this.#options,
    );
    host.diskMonitor = host.replica.watchDisk(stores.disk, { reserveBytes: 64 * 1024 * 1024 });
    host.up = true;
  }

  /** Simulates `kill -9` plus a power cut: unsynced writes are lost. */
  async kill(host: Host): Promise<void> {
    host.up = false;
    this.mesh.leave(host.peer);
    // Fail all disk writes so that the killed node cannot persist anything while it stops.
    host.disk.broken = new Error("killed");
    const dead = host.replica;
    await this.wait(Promise.all([host.diskMonitor[Symbol.asyncDispose](), dead.stop()]));
    host.disk.broken = null;
    host.disk.cutPower();
  }

  async restart(host: Host): Promise<void> {
    await this.#boot(host);
    await this.wait(host.replica.resume(host.disk.visible.cluster ?? identity(host.n)));
  }

  /** Recovers the cluster as a new incarnation from this host's copy of the registry. */
  async recover(host: Host): Promise<ClusterIdentity> {
    const { identity: former, state } = await this.#copy(host);
    const incarnation = former.incarnation + 1;
    const next = { ...former, incarnation, lineage: `lineage-${incarnation}`, contacts: [] };
    const member = makeMember(host.n, { peer: host.peer });
    const after = recoverState(state, { member, uid: null, at: this.clock.now(), incarnation });
    await this.wait(host.replica.recover(next, after, () => undefined));
    return next;
  }

  async #copy(host: Host): Promise<LocalRegistryCopy> {
    const copy = await this.wait(host.replica.copy());
    if (copy === null) throw new Error("nothing is held");
    return copy;
  }

  /** Advances virtual time until the promise settles. */
  async wait<T>(promise: Promise<T>, limitMs = 60_000): Promise<T> {
    let open = true;
    const seen = promise.finally(() => {
      open = false;
    });
    seen.catch(() => undefined);
    await this.clock.until(() => !open, limitMs);
    return seen;
  }

  write(
    host: Host,
    command: Command,
    options: { key?: string; timeoutMs?: number } = {},
  ): Promise<Submitted> {
    return this.wait(host.replica.submit(command, { by: "admin", ...options }));
  }

  createZone(
    host: Host,
    name: string,
    options: { key?: string; timeoutMs?: number } = {},
  ): Promise<Submitted> {
    return this.write(host, { type: "zone.create", name }, options);
  }

  get leader(): Host | null {
    const leaders = this.hosts.filter(({ up, replica }) => up && replica.status().role === "leader");
    return leaders.toSorted((a, b) => b.replica.status().term - a.replica.status().term)[0] ?? null;
  }

  get up(): Host[] {
    return this.hosts.filter(({ up }) => up);
  }

  host(n: number): Host {
    const host = this.hosts[n - 1];
    if (host === undefined) throw new Error(`there is no host ${n}`);
    return host;
  }

  anyUp(except?: Host): Host {
    const host = this.up.find((other) => other !== except);
    if (host === undefined) throw new Error("nobody is up");
    return host;
  }

  votersOf(host: Host): readonly string[] {
    return host.replica.status().config.voters;
  }

  /** Waits until there is one leader, no voter change is in progress, and all running hosts have caught up. */
  async settled(limitMs = 60_000): Promise<void> {
    await this.clock.until(() => this.#isSettled(), limitMs, 50);
  }

  #isSettled(): boolean {
    const { leader } = this;
    if (leader === null) return false;
    const { config, commit } = leader.replica.status();
    if (config.outgoing.length > 0 || config.learners.length > 0) return false;
    const active = [...leader.replica.state.members.values()].filter(({ status }) => status === "active");
    const desired = active.length < 3 ? 1 : active.length < 5 ? 3 : 5;
    if (config.voters.length !== desired) return false;
    return this.up.every(({ replica }) => {
      const { applied, leader: followed } = replica.status();
      return applied === commit && followed === leader.peer;
    });
  }

  /** Returns the encoded registry state of each running host, for equality checks. */
  registries(): string[] {
    return this.up.map(({ replica }) => encodeState(replica.state));
  }
}

/** Returns the host's clock: the shared clock with wall time offset by `clockAheadMs`. */
function clockOf(clock: FakeClock, host: Host): Clock {
  return {
    now: () => epochMs(clock.now() + host.clockAheadMs),
    monotonicMs: () => clock.monotonicMs(),
    sleep: (ms, signal) => clock.sleep(ms, signal),
    every: (ms, callback) => clock.every(ms, callback),
  };
}

export function leaderOf(replicas: RegistryCluster): Host {
  const { leader } = replicas;
  if (leader === null) throw new Error("nobody leads");
  return leader;
}

/** Returns a running voter that is not the leader. */
export function followerOf(replicas: RegistryCluster): Host {
  const host = replicas.up.find(
    (one) => one !== replicas.leader && replicas.votersOf(one).includes(one.peer),
  );
  if (host === undefined) throw new Error("there is no follower");
  return host;
}
