import { PrimaryController } from "#agent/controllers/primary-election.ts";
import type { HostedEngine, HostingOptions } from "#agent/databases/engines/engine-hosting-interface.ts";
import { PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import { Database } from "#agent/databases/local-database-runtime.ts";
import { openLocalState } from "#agent/databases/local-state.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry, RegistryStatus } from "#agent/ports/registry.ts";
import { CONNECT_MS } from "#shared/databases/ha/timing.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { LogEntry } from "#shared/registry/log-entry.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Cluster } from "./cluster.ts";
import { Leadership } from "./leadership.ts";
import { AGENT_DIR, AgentProcess, PORT, WORK_DIR, type Machine } from "./models/machine.ts";
import { failsafeChannel } from "./models/watchdog.ts";
import type { Testimony } from "./oracle.ts";
import { SimulatedSupervisor } from "./supervisor.ts";

const STATUS_RPC_MS = 4000;
const FAILSAFE_RPC_MS = 1000;

/** One run of an agent: the real `Database` and `PrimaryController`, wired to a simulated machine and cluster. */
export class Agent extends AgentProcess {
  readonly cluster: Cluster;
  /** The host's copy of the registry, which survives restarts. */
  readonly state: RegistryState;
  database: Database | null = null;
  leadership: Leadership | null = null;
  /** Whether the agent, if it stops, is about to start again. */
  willRestart = false;
  readonly #registry: Registry;
  readonly #controller: PrimaryController;
  readonly #log: Log;
  readonly #reports: EngineReports = {
    of: (peer) => this.cluster.request(this, peer, STATUS_RPC_MS, (to) => to.statuses()),
  };
  /** What the databases really had when they last reported to this agent's controller. */
  readonly #reported = new Map<string, Testimony>();
  /** The same, at the time of its last election. */
  testimonies: readonly Testimony[] = [];
  /** When the database last reported that it has diverged. */
  divergedMs = -Infinity;

  constructor(machine: Machine, cluster: Cluster, state: RegistryState) {
    super(machine);
    this.cluster = cluster;
    this.state = state;
    this.#log = traceLog(machine);
    const registry: Pick<Registry, "state" | "status" | "submit" | "readBarrier"> = {
      state,
      status: () => ({ quorum: true, quarantined: false }) as RegistryStatus,
      submit: (command, options) => {
        if (command.type === "master.grant") this.testimonies = [...this.#reported.values()];
        return cluster.submit(this, command, options);
      },
      readBarrier: ({ timeoutMs }) => cluster.readBarrier(this, timeoutMs),
    };
    this.#registry = registry as Registry;
    const membership = { self: () => machine.health };
    this.#controller = new PrimaryController({
      registry,
      membership,
      reports: { of: (peer) => this.#poll(peer) },
      log: this.#log,
    });
  }

  get isActive(): boolean {
    return this.life.alive && !this.life.frozen;
  }

  lead(term: number): void {
    this.follow();
    this.leadership = new Leadership(this, this.#controller, term);
  }

  follow(): void {
    this.leadership?.[Symbol.dispose]();
    this.leadership = null;
  }

  apply(entry: LogEntry): void {
    const { changes } = applyEntry(this.state, entry);
    if (changes.some(({ topic }) => topic === "masters" || topic === "configVersions")) this.database?.wake();
  }

  async statuses(): Promise<EngineStatus[]> {
    const statuses = this.database === null ? [] : [await this.database.status()];
    if (statuses[0]?.report?.diverged === true) this.divergedMs = this.cluster.world.nowMs;
    return statuses;
  }

  async startDatabase(engine: EngineKind): Promise<void> {
    const { name, peer: self, uptimeMs } = this.machine;
    const registry = this.#registry;
    const peers = new PeerDatabases({ registry, reports: this.#reports, self });
    const supervisor = new SimulatedSupervisor(this);
    const listen = { address: name, port: PORT };
    const setting = { engine, name, uuid: name, workDir: WORK_DIR, listen, command: null, managed: true };
    this.database = await Database.start(
      {
        registry,
        self,
        clock: this.clock,
        uptimeMs,
        log: this.#log,
        driver: { host: (_deps, _setting, options) => this.#host(supervisor, options) },
        supervisor: supervisor as Partial<Supervisor> as Supervisor,
        leaseManager: new LeaseManager({ registry, uptimeMs }),
        failsafeLeases: {
          request: (peer, serving) =>
            this.cluster
              .request(
                this,
                peer,
                FAILSAFE_RPC_MS,
                async (to) => to.database?.grantFailsafeLease(serving) ?? false,
              )
              .catch(() => false),
        },
        portProbes: { reachedFrom: (host) => this.#probePorts(host) },
        openFailsafeChannel: (_recipient, hasQuorum) => failsafeChannel(this, hasQuorum),
        localState: await openLocalState(`${AGENT_DIR}/instance.json`, name, { storage: this.storage }),
        openLogins: inClearText,
        willRestart: async () => this.willRestart,
        busyTimeoutMs: () => 30_000,
        isDiskless: true,
        installedVersion: async () => null,
        reportOf: (uuid) => peers.reportOf(uuid),
        statusOf: (uuid) => peers.statusOf(uuid),
        describeDivergence: (uuid) => peers.describeDivergence(uuid),
        describeOtherOwner: (uuid) => peers.describeOtherOwner(uuid),
      },
      { setting, directory: AGENT_DIR, locate: this.locate },
    );
  }

  /** Bypasses the mesh's random delays, so that probes do not change the rest of a seed's run. */
  async #probePorts(peer: string): Promise<readonly string[]> {
    const { world, agents } = this.cluster;
    const prober = agents.values().find(({ machine }) => machine.peer === peer);
    const responds = prober !== undefined && this.cluster.connects(this, prober);
    const reached = world.machines.filter(
      (one) => responds && one.engine !== null && world.reachesPort(prober.machine, one),
    );
    await this.clock.sleep(reached.includes(this.machine) ? 10 : CONNECT_MS);
    return reached.map(({ name }) => name);
  }

  async #poll(peer: string): Promise<readonly EngineStatus[]> {
    const { machines, nowMs: askedMs } = this.cluster.world;
    const machine = machines.find((one) => one.peer === peer) as Machine;
    const { engine } = machine;
    const isLoading = engine?.isLoading;
    const data = [...(engine?.data ?? [])];
    const statuses = await this.#reports.of(peer);
    if (statuses[0]?.report && engine !== null && !isLoading)
      this.#reported.set(peer, { machine, engine, data, askedMs });
    else this.#reported.delete(peer);
    return statuses;
  }

  async #host(supervisor: SimulatedSupervisor, { watcher }: HostingOptions): Promise<HostedEngine> {
    const { model } = this.machine.world;
    const directory = await this.locate(WORK_DIR);
    return {
      ...(await model.driver(this)),
      run: () => supervisor.supervise(watcher),
      data: async () => {
        const names = (await directory.list()).filter((name) => model.dataFiles.includes(name));
        return { directory, names, spaceFactor: 2 };
      },
      startWatchdog: () => {},
      leaseRecipient: { engine: "tarantool", workDir: WORK_DIR },
      queryAs: async () => {},
      sharding: null,
      completeUpgrade: null,
    };
  }
}

function traceLog({ world, name }: Machine): Log {
  const record = (
    { err, reason = err, to }: { err?: unknown; reason?: unknown; to?: string },
    text: string,
  ): void => world.record(`${name}: ${to ?? text}${reason === undefined ? "" : `: ${errorMessage(reason)}`}`);
  const log: Log = {
    trace() {},
    debug() {},
    audit() {},
    info: record,
    warn: record,
    error: record,
    child: () => log,
  };
  return log;
}
