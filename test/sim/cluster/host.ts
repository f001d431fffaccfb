import { SimCredentials } from "./credentials.ts";
import { SimDisk } from "./disk.ts";
import { ProcessLifetime, ProcessClock, type CrashPoint, type HostTime } from "./process-lifetime.ts";
import type { SimNet } from "./network.ts";
import type { ClusterOracle } from "./oracle.ts";
import type { Schedule } from "./virtual-time.ts";
import type { SimJoinChannels } from "./join-channels.ts";
import { SimTransport } from "./transport.ts";
import { observeCore } from "./raft-observer.ts";
import { NoClusterYet, type ResolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import type { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import type { Departure } from "#agent/cluster/bootstrap/leaving/member-departure.ts";
import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { joinProofs } from "#agent/credentials/join-proofs.ts";
import {
  buildBootstrap,
  buildDeparture,
  buildMemberComponents,
  resumeAfterRestart,
  publishHostState,
  type MemberComponents,
} from "#agent/wiring/member.ts";
import { WriteFailed, type ClusterIdentity, type Stores } from "#agent/ports/cluster-stores.ts";
import type { RegistryNodeOptions } from "#agent/cluster/registry/options-and-defaults.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import type { Prng } from "#shared/lib/prng.ts";
import { FakeInventory } from "#test/support/fakes/fake-inventory.ts";
import { FakeBackups, factsOf, hostAddress } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { SilentLog } from "./silent-log.ts";

/** Time allowed for a graceful stop before the agent is killed. */
const STOP_MS_MAX = 5000;
/** Time allowed for a stopping leader to transfer leadership, as in agent/wiring/agent.ts. */
const HAND_OVER_MS_MAX = 1500;

/** The parts of the simulation that a host depends on. */
export interface HostContext {
  readonly schedule: Schedule;
  readonly prng: Prng;
  readonly net: SimNet;
  readonly strangers: SimJoinChannels;
  readonly raft: Partial<RegistryNodeOptions>;
  readonly joiningMs: number;
  /** Returns the oracle for the given cluster incarnation. */
  oracleOf(identity: ClusterIdentity | null): ClusterOracle;
  /** Called just before a host persists its recovery of the cluster from a registry copy. */
  recovers(host: SimHost, recovered: Parameters<Stores["recover"]>[0]): void;
  newClusterId(): string;
  /** Randomly crashes the process at this I/O point. Returns whether it crashed. */
  mayDie(host: SimHost, at: CrashPoint): boolean;
  /** Returns the host that has the given API address, or null. */
  hostAt(address: string): SimHost | null;
  readonly count: (what: string) => void;
  readonly note: (line: string) => void;
  readonly defect: (error: unknown) => void;
}

/** One run of the agent on a host. */
export interface Process extends MemberComponents {
  readonly life: ProcessLifetime;
  readonly clock: ProcessClock;
  readonly bootstrap: BootstrapDriver;
  readonly departure: Departure;
  readonly starts: number;
  /** Highest log index that this process has served in a default read. */
  highestReadIndex: number;
  /** When the agent was first seen halted, or null if it is not halted. */
  haltedSinceMs: number | null;
}

/** A simulated host with a disk, clock and address, on which the real agent code can run. */
export class SimHost {
  readonly peer: string;
  readonly uuid: string;
  readonly name: string;
  readonly address: string;
  readonly disk: SimDisk;
  /** Backups that the host has saved outside its store. */
  readonly backups = new FakeBackups();
  readonly time: HostTime;
  /** Lifetime of the running or starting process, or null while the host is down. */
  life: ProcessLifetime | null = null;
  /** The running agent, or null until it has started. */
  process: Process | null = null;
  /** When the host went down, or null while it is up. */
  downSinceMs: number | null = 0;
  /** Whether the host is permanently decommissioned. */
  retired = false;
  readonly #sim: HostContext;
  #stopping: (() => Promise<void>) | null = null;

  constructor(sim: HostContext, n: number, drift: number) {
    this.#sim = sim;
    this.peer = `peer-${n}`;
    this.uuid = `uuid-${n}`;
    this.name = `host-${this.peer}`;
    this.address = `10.0.${n >> 8}.${n & 255}`;
    this.disk = new SimDisk(sim, { uuid: this.uuid });
    this.time = { rate: 1 + (sim.prng.next() * 2 - 1) * drift, wallOffsetMs: 0 };
  }

  /** Starts the agent, which resumes from its persisted state. */
  boot(): void {
    const { schedule } = this.#sim;
    const life = new ProcessLifetime({ schedule, mayDie: (at) => this.#sim.mayDie(this, at) });
    this.life = life;
    this.downSinceMs = null;
    this.#boot(life).catch((error: unknown) => {
      if (!life.alive) return;
      this.#sim.note(`${this.peer} does not start: ${String(error)}`);
      if (!(error instanceof WriteFailed)) this.#sim.defect(error);
      this.crash(false);
    });
  }

  async #boot(life: ProcessLifetime): Promise<void> {
    const sim = this.#sim;
    const { schedule, net, strangers, prng } = sim;
    const clock = new ProcessClock({ schedule, life, time: this.time });
    const opened = this.disk.open(life);
    const stores: typeof opened = {
      ...opened,
      recover: (recovered) => {
        try {
          sim.recovers(this, recovered);
        } catch (error) {
          sim.defect(error); // Fail the test directly: the agent would treat a thrown error as a failed recovery and retry.
        }
        return opened.recover(recovered);
      },
    };
    const { uuid, starts } = await stores.identity.host();
    const { peer, address, name, backups } = this;
    const transport = new SimTransport({ net, strangers, life, clock }, { self: peer, address });
    const credentials = new SimCredentials();
    const inventory = new FakeInventory(factsOf([hostAddress(address)]));
    const part = (): SilentLog => new SilentLog();
    let coreCount = 0;
    const deps = {
      transport,
      stores,
      clock,
      inventory,
      part,
      passwords: credentials,
      scram: credentials,
      proofs: joinProofs(),
      guesses: new QueuedLoginThrottle({ clock }),
      backups,
      random: () => prng.next(),
      compression: {
        pack: (body: Uint8Array) => Promise.resolve(body),
        unpack: (packed: Uint8Array) => Promise.resolve(packed),
      },
      checkDirectory: async () => {
        await clock.sleep(1);
        return { totalBytes: null };
      },
      newClusterId: () => sim.newClusterId(),
      createCore: (...args: ConstructorParameters<typeof RaftCore>) => {
        coreCount += 1;
        return observeCore(new RaftCore(...args), args[1], {
          oracle: sim.oracleOf(group.cluster.identity),
          who: `${peer}/${starts}/${coreCount}`,
          alive: () => life.alive,
          count: (what) => sim.count(what),
        });
      },
      self: {
        peer,
        uuid,
        name,
        softwareVersion: SOFTWARE_VERSION,
        apiUrls: [`https://${address}:9443`],
        get meshAddrs() {
          return transport.listenAddrs();
        },
      },
    };
    const stack = new AsyncDisposableStack();
    const group: MemberComponents = buildMemberComponents(deps, {
      starts,
      raft: sim.raft,
      joiningMs: sim.joiningMs,
    });
    stack.use(group.cluster);
    net.attach(transport);
    group.membership.start();
    stack.defer(() => group.membership.stop());
    stack.defer(() => group.replica.stop());
    stack.use(group.replica.watchDisk(stores.disk, { reserveBytes: 1000 }));
    const bootstrap = stack.use(buildBootstrap(deps, group, { resolvePeer: this.#resolvePeer(life) }));
    bootstrap.onChange(({ name }) => {
      const { members, tombstones } = group.replica.state;
      // An agent that reports a completed join must hold the registry up to its join entry. A restarting member is
      // exempt because it loads the registry later.
      const started = this.process?.life === life;
      if (started && life.alive && name === "completed" && !members.has(peer) && !tombstones.has(peer)) {
        sim.defect(new Error(`broken: ${peer} calls itself a member and does not hold the registry`));
      }
    });
    await resumeAfterRestart(deps, group, bootstrap);
    const departure = buildDeparture(deps, group, bootstrap);
    stack.use(publishHostState({ ...deps, departure }, group, bootstrap));
    stack.defer(() => group.replica.transferLeadership(HAND_OVER_MS_MAX));
    this.process = {
      ...group,
      life,
      clock,
      bootstrap,
      departure,
      starts,
      highestReadIndex: 0,
      haltedSinceMs: null,
    };
    this.#stopping = () => stack.disposeAsync();
    sim.note(`${peer} is up, start ${starts}, ${bootstrap.state.name}`);
  }

  /** Kills the agent process immediately. */
  crash(powerCut: boolean): void {
    if (this.life === null) return;
    this.#sim.note(`${this.peer} ${powerCut ? "loses power" : "is killed"}`);
    this.life.end();
    this.disk.crash(powerCut);
    this.life = null;
    this.process = null;
    this.#stopping = null;
    this.downSinceMs = this.#sim.schedule.nowMs;
  }

  /** Stops the agent as systemd would: gracefully with a leadership transfer, then by force after a timeout. */
  stop(): void {
    const { life } = this;
    const stopping = this.#stopping;
    if (life === null || stopping === null) return;
    this.#sim.note(`${this.peer} stops`);
    this.process = null;
    this.#stopping = null;
    const end = (): void => {
      if (this.life === life) this.crash(false);
    };
    this.#sim.schedule.after(STOP_MS_MAX, end);
    stopping().then(end, (error: unknown) => this.#sim.defect(error));
  }

  /** Returns a function that queries an API address for its peer id over the simulated network. */
  #resolvePeer(life: ProcessLifetime): ResolvePeer {
    return (address) =>
      new Promise((resolve, reject) => {
        if (life.dies("join")) return;
        const { net } = this.#sim;
        const other = this.#sim.hostAt(address);
        const there = other === null ? null : net.sampleLatencyMs(this.peer, other.peer);
        const back = other === null ? null : net.sampleLatencyMs(other.peer, this.peer);
        life.after((there ?? 500) + (back ?? 500), () => {
          const { bootstrap, cluster } = other?.process ?? {};
          if (other === null || bootstrap === undefined || there === null || back === null) {
            reject(new Error("no answer"));
          } else if (bootstrap.state.name !== "completed" || cluster?.identity === null) {
            reject(new NoClusterYet("the agent there is not in a cluster", other.peer));
          } else {
            resolve({ peer: other.peer, meshAddrs: [`/ip4/${other.address}/tcp/9444`] });
          }
        });
      });
  }
}
