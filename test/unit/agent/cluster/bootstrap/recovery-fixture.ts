import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";

import { FakeJoinNetwork, addressesOf } from "./fake-join-network.ts";
import { factsOf, hostAddress, passwords, proofs, request as makeRequest, scram } from "./fake-host.ts";
import { BackupDirectory } from "#agent/cluster/backup/backup-directory.ts";
import type { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import {
  buildBootstrap,
  buildMemberComponents,
  resumeAfterRestart,
  type MemberComponents,
} from "#agent/wiring/member.ts";
import type { Validation } from "#agent/ports/bootstrap.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import type { Entry } from "#shared/cluster/consensus/raft-messages.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { FakeInventory } from "#test/support/fakes/fake-inventory.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeMember, RegistryLog } from "#test/support/registry-log.ts";

export const PASSWORD = "correct horse";
export const ANONYMOUS = makeRequest({ credentials: { username: "", password: "" } });
/** Seven voters, so that a test with fewer than four hosts cannot elect a leader by accident. */
const MEMBERS = [1, 2, 3, 4, 5, 6, 7];

/** Disk contents of a stopped member. */
export interface DiskContents {
  readonly entries: readonly Entry[];
  /** The member's persisted commit index. */
  readonly commit: number;
  readonly identity?: Partial<ClusterIdentity>;
}

/**
 * A cluster of which only some disks survive. Hosts run the real registry and bootstrap over an in-memory mesh. The
 * test chooses the disks and the length of each log.
 */
export class LostCluster implements AsyncDisposable {
  readonly clock = new SystemClock();
  readonly mesh = new FakeMesh({ clock: this.clock });
  readonly joinNetwork = new FakeJoinNetwork();
  readonly hosts: Host[] = [];
  readonly dir: string;

  constructor(dir: string) {
    this.dir = dir;
  }

  /** Adds a host and starts it. Without `disk` it was never in a cluster. */
  async host(n: number, disk?: DiskContents): Promise<Host> {
    const host = new Host(this, n);
    this.hosts.push(host);
    if (disk !== undefined) await host.seedDisk(disk);
    await host.boot();
    return host;
  }

  /** Starts a member of the lost cluster whose log has `zones` in addition to the initial zone. */
  async survivor(n: number, zones: string[] = [], options: { term?: number } = {}): Promise<Host> {
    const entries = await buildClusterLog((log) => {
      for (const name of zones) log.must({ type: "zone.create", name });
    }, options);
    // Isolate each member; connected members would sync committed entries and hold identical logs.
    const { peer } = makeMember(n);
    this.mesh.cut(
      [peer],
      this.hosts.map((other) => other.peer),
    );
    return this.host(n, { entries, commit: entries.length });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const host of this.hosts) await host.kill();
    await Promise.all(this.joinNetwork.runningHandlers);
  }
}

export class Host {
  readonly peer: string;
  readonly name: string;
  readonly address: string;
  readonly persistent: string;
  readonly disk = new MemoryDisk();
  readonly log = new RecordingLog();
  readonly backups: BackupDirectory;
  readonly inventory: FakeInventory;
  group!: MemberComponents;
  bootstrap!: BootstrapDriver;
  #disk: AsyncDisposable | null = null;
  readonly #cluster: LostCluster;
  readonly #n: number;

  constructor(cluster: LostCluster, n: number) {
    this.#cluster = cluster;
    this.#n = n;
    const { peer, name, addr } = makeMember(n);
    this.peer = peer;
    this.name = name;
    this.address = addr;
    this.persistent = join(cluster.dir, peer, "persist");
    const paths = {
      persistent: this.persistent,
      ephemeral: join(cluster.dir, peer, "tmp"),
      bigstore: null,
    };
    this.inventory = new FakeInventory(factsOf([hostAddress(this.address)]), paths);
    const { inventory, log } = this;
    this.backups = new BackupDirectory(
      { inventory, clock: cluster.clock, log },
      { host: name, softwareVersion: "0.1.0" },
    );
  }

  /** Writes a member's identity, log and bootstrap state to the disk. */
  async seedDisk({ entries, commit, identity = {} }: DiskContents): Promise<void> {
    const stores = openMemoryStores(this.disk);
    const term = entries.at(-1)?.term ?? 0;
    await stores.identity.savePeer(this.peer);
    await stores.identity.saveCluster({
      clusterId: "c1",
      incarnation: 1,
      uid: this.#n,
      contacts: [],
      ...identity,
    });
    await stores.log.append({
      truncateFrom: null,
      entries,
      hardState: { term, vote: null, commit },
      sync: true,
    });
    const at = epochMs(0);
    await stores.bootstrap.save({
      name: "completed",
      action: "join_cluster",
      attempt: 1,
      startedAt: at,
      endedAt: at,
    });
  }

  /** Starts the agent from what is on the disk. */
  async boot(): Promise<void> {
    const { clock, mesh, joinNetwork, hosts } = this.#cluster;
    const { peer, name, address, log } = this;
    const stores = openMemoryStores(this.disk);
    await mkdir(this.persistent, { recursive: true });
    const { starts } = await stores.identity.host();
    const prng = new Prng(this.#n);
    const listening = [`/ip4/${address}/tcp/9444`];
    const transport = Object.assign(mesh.join(peer), joinNetwork.transportOf(peer, listening));
    const deps = {
      transport,
      stores,
      clock,
      log,
      inventory: this.inventory,
      passwords,
      scram,
      proofs,
      guesses: new QueuedLoginThrottle({ clock }),
      backups: this.backups,
      part: () => log,
      random: () => prng.next(),
      createCore: (...args: ConstructorParameters<typeof RaftCore>) => new RaftCore(...args),
      self: {
        peer,
        uuid: `uuid-${this.#n}`,
        name,
        softwareVersion: "0.1.0",
        apiUrls: [`https://${address}:9443`],
        meshAddrs: listening,
      },
    };
    // Fast ticks let elections finish well within the time recovery waits for them, even under load.
    this.group = buildMemberComponents(deps, { starts, raft: { tickMs: 20 } });
    this.group.membership.start();
    this.#disk = this.group.replica.watchDisk(stores.disk, { reserveBytes: 1000 });
    this.bootstrap = buildBootstrap(deps, this.group, {
      resolvePeer: async (where) => {
        const found = hosts.find((one) => one.address === where && joinNetwork.handlers.has(one.peer));
        if (found === undefined) throw new Error("the connection was refused");
        return addressesOf(found.peer);
      },
    });
    await resumeAfterRestart(deps, this.group, this.bootstrap);
  }

  /** Simulates `kill -9`. */
  async kill(): Promise<void> {
    const { mesh, joinNetwork } = this.#cluster;
    mesh.leave(this.peer);
    joinNetwork.handlers.delete(this.peer);
    await this.bootstrap[Symbol.asyncDispose]();
    await this.#disk?.[Symbol.asyncDispose]();
    await this.group.replica.stop();
    this.group.membership.stop();
    this.group.cluster[Symbol.dispose]();
  }

  get state() {
    return this.group.replica.state;
  }

  get identity(): ClusterIdentity | null {
    return this.disk.durable.cluster;
  }

  /** Runs a recovery and returns its final state. */
  async recover(request: BootstrapRequest): Promise<BootstrapState> {
    const { promise, resolve } = Promise.withResolvers<BootstrapState>();
    const watch = this.bootstrap.onChange((state) => {
      if (state.name === "completed" || state.name === "error") resolve(state);
    });
    await this.bootstrap.start("recover_cluster", request);
    const state = await promise;
    watch[Symbol.dispose]();
    return state;
  }

  dryRun(request: BootstrapRequest): Promise<Validation> {
    return this.bootstrap.validate("recover_cluster", request, AbortSignal.timeout(20_000));
  }
}

/**
 * Builds the log of a seven-member cluster with an administrator and one zone, all in term 1. Entries added by `more`
 * get `term`.
 */
export async function buildClusterLog(
  more: (log: RegistryLog) => void = () => undefined,
  { term = 1 }: { readonly term?: number } = {},
): Promise<Entry[]> {
  const log = new RegistryLog();
  log.append(
    JSON.stringify({ voters: MEMBERS.map((n) => `peer-${n}`), outgoing: [], learners: [] }),
    "config",
  );
  log.must({
    type: "cluster.create",
    level: 7,
    cluster_id: "c1",
    name: "my.cluster",
    member: makeMember(1),
    admin: { name: "admin", verifier: await verifier() },
    rack_aware: false,
  });
  for (const n of MEMBERS) {
    if (n > 1) log.must({ type: "member.add", member: makeMember(n) });
    log.must({ type: "member.activate", peer: `peer-${n}` });
  }
  log.must({ type: "zone.create", name: "zone-1" });
  const common = log.entries.length;
  more(log);
  return log.entries.map((entry, i) => ({ ...entry, term: i < common ? 1 : term }));
}

let derived: ReturnType<typeof passwords.derive> | null = null;

/** Returns a cached password verifier, so that all generated logs start with identical entries. */
function verifier(): ReturnType<typeof passwords.derive> {
  derived ??= passwords.derive(PASSWORD);
  return derived;
}

export const zonesOf = (host: Host): string[] => [...host.state.zones.values()].map(({ name }) => name);

export const recoveryFailure = (state: BootstrapState) =>
  state.name === "completed" ? (state.recovery?.failure ?? null) : "failure" in state ? state.failure : null;

/** Makes disk writes fail only during the recovery's `write` step. */
export function failWriteStep({ disk, bootstrap }: Host): void {
  disk.beforeWrite = async () => {
    const { name, state } = bootstrap.steps.at(-1) ?? {};
    if (name === "write" && state === "running") throw new Error("EIO");
  };
}
