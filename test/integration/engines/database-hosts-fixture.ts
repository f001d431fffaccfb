import { readdirSync, readFileSync, rmSync } from "node:fs";
import { cp, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { INIT_FILE } from "#agent/databases/engines/tarantool/driver.ts";
import { MeshDatabaseBackups } from "#agent/databases/backups/peer-transfer.ts";
import { PortProbeRpc } from "#agent/databases/ha/port-probe-rpc.ts";
import { FailsafeLeaseRpc } from "#agent/databases/ha/failsafe-lease-rpc.ts";
import { MeshEngineReports } from "#agent/databases/status-rpc.ts";
import { Databases } from "#agent/databases/host-databases.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import {
  REINITIALIZE_TASK,
  RESTORE_TASK,
  type ReinitializeParams,
} from "#shared/databases/plans/backup-restore-reinitialize.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { currentGenerationReport } from "#shared/databases/ha/data-position.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { STOP_OPTIONS } from "./hosted-database-fixture.ts";
import { DUMP_TRANSFER_STUB } from "#test/support/fakes/images-and-secrets-stub.ts";

export const SET = "5d2a1a4e-3f0c-4b8e-9a51-0c6f7e1b2d3a";

/** A test host that runs only the agent's database subsystem, with one database. */
export class TestHost {
  readonly peer: string;
  readonly log = new RecordingLog();
  readonly setting: EngineSetting;
  readonly #hosts: TestHosts;
  readonly #directory: string;
  #databases: Databases | null = null;

  constructor(
    hosts: TestHosts,
    { peer, directory, setting }: { peer: string; directory: string; setting: EngineSetting },
  ) {
    this.#hosts = hosts;
    this.peer = peer;
    this.#directory = directory;
    this.setting = setting;
  }

  get address(): string {
    return `127.0.0.1:${this.setting.listen.port}`;
  }

  /** Directory of this host's database backups. */
  get backups(): string {
    return `${this.#directory}-backups`;
  }

  get uuid(): string {
    return this.#databases?.declared[0]?.uuid ?? "";
  }

  /** Starts the agent. */
  async start(backupSetting: { readonly encryptionKeyFile?: string } = {}): Promise<void> {
    const { clock, registry, mesh, privileged } = this.#hosts;
    const transport = mesh.join(this.peer);
    const [reports, failsafeLeases] = [
      new MeshEngineReports({ transport }),
      new FailsafeLeaseRpc({ transport }),
    ];
    const backupDefaults = { place: this.backups, intervalMs: this.#hosts.backupEveryMs, keepMs: 1000 };
    const options = {
      dataDir: this.#directory,
      engines: [this.setting],
      meshListen: [],
      backups: { ...backupDefaults, ...backupSetting },
    };
    const backups = new MeshDatabaseBackups({ transport });
    const leaseManager = new LeaseManager({ registry, uptimeMs });
    const deps = {
      registry,
      leaseManager,
      self: this.peer,
      reports,
      failsafeLeases,
      portProbes: new PortProbeRpc({ transport, registry }),
      backups,
      clock,
      log: this.log,
      privileged,
      ...DUMP_TRANSFER_STUB,
    };
    this.#databases = await Databases.open(deps, options);
    await this.#databases.start();
  }

  /** Stops the agent and leaves its database running. */
  async stop(): Promise<void> {
    await this.#databases?.[Symbol.asyncDispose]();
    this.#hosts.mesh.leave(this.peer);
  }

  /** Sends a signal to the database process. */
  signal(signal: NodeJS.Signals): void {
    const { pid } = JSON.parse(readFileSync(join(this.setting.workDir, "muster.pid"), "utf8")) as {
      pid: number;
    };
    process.kill(pid, signal);
  }

  /** Kills the database and deletes everything in its directory except the pid file. */
  loseData(): void {
    const { workDir } = this.setting;
    this.signal("SIGKILL");
    for (const name of readdirSync(workDir)) {
      if (name !== "muster.pid") rmSync(join(workDir, name), { recursive: true });
    }
  }

  /** Runs the named database task as a job would. */
  async runTask(name: string, job: number, params: object = {}): Promise<unknown> {
    const work = this.#databases?.taskHandlers.find((one) => one.name === name);
    const { signal } = new AbortController();
    return work?.execute({ job, params: { node: this.uuid, ...params }, signal, appendLog: () => {} });
  }

  /** @param from A host that has access to the backup. */
  restore(backup: string, from: TestHost, job: number): Promise<unknown> {
    return this.runTask(RESTORE_TASK, job, { backup, from: from.peer });
  }

  reinitialize(params: Omit<ReinitializeParams, "node"> = { keeps: true }, job = 1): Promise<unknown> {
    return this.runTask(REINITIALIZE_TASK, job, params);
  }

  async status(): Promise<EngineStatus> {
    const [status] = await this.#hosts.reports.of(this.peer);
    if (status === undefined) throw new Error("the host has no database");
    return status;
  }
}

/** Test hosts with one database each, a shared registry, and a minimal fake of primary election. */
export class TestHosts implements AsyncDisposable {
  readonly clock = new SystemClock();
  readonly registry = new LocalRegistry();
  readonly mesh = new FakeMesh({ clock: this.clock });
  /** Queries database status over the mesh, as another member would. */
  readonly reports = new MeshEngineReports({ transport: this.mesh.join("asker") });
  readonly hosts: TestHost[] = [];
  /** Root helper that starts programs as separate units. Applies to agents started after it is set. */
  privileged: Privileged | null = null;
  /** Scheduled backup interval, or 0 for manual backups only. Applies to agents started after it is set. */
  backupEveryMs = 0;
  readonly #root: string;
  readonly #externalSupervisor = new Supervisor({ clock: this.clock, log: new RecordingLog() });
  #electionSubscription: Disposable | null = null;
  #isDisposed = false;

  private constructor(root: string) {
    this.#root = root;
  }

  /** @param managed Whether the agents supervise the database processes. */
  static async start(engine: EngineKind, size: number, managed = true): Promise<TestHosts> {
    const hosts = new TestHosts(await mkdtemp(join(tmpdir(), "muster-hosts-")));
    const member = (n: number) => makeMember(n, { software_version: SOFTWARE_VERSION });
    await hosts.do(makeCluster(member(1)));
    for (let n = 2; n <= size; n += 1) {
      await hosts.do({ type: "member.add", member: member(n) });
      await hosts.do({ type: "member.activate", peer: `peer-${n}` });
    }
    await hosts.do({ type: "zone.create", name: "zone" });
    for (let n = 1; n <= size; n += 1) await hosts.#add(engine, n, managed);
    return hosts;
  }

  async do(command: Command): Promise<void> {
    const { result } = await this.registry.submit(command, { by: "test" });
    if (!result.ok) throw new Error(JSON.stringify(result.refusal));
  }

  /** Applies a replica set of all hosts with the given primary, and enables automatic elections. */
  async apply(
    primary: TestHost,
    cfg: Readonly<Record<string, unknown>> = {},
    off: readonly TestHost[] = [],
  ): Promise<void> {
    for (const { uuid, address } of this.hosts) {
      if (this.registry.state.nodes.has(uuid)) continue;
      await this.do({
        type: "node.register",
        uuid,
        zone_id: 1,
        uri: address,
        user: "shop:kept-by-the-shop",
        repl_user: "copier:kept-by-the-copier",
        cfg,
      });
    }
    const nodes = this.hosts.map((host) => ({
      uuid: host.uuid,
      master: host === primary,
      off: off.includes(host),
    }));
    const isNew = !this.registry.state.replicaSets.has(SET);
    await this.do({ type: isNew ? "replicaset.create" : "replicaset.update", uuid: SET, nodes });
    await this.do({ type: "config.apply" });
    this.#electionSubscription ??= this.registry.onChange(() =>
      setImmediate(() => void this.#electPrimary()),
    );
    await this.#electPrimary();
  }

  /** Adds a host whose database directory is a copy of the given host's. */
  async copy({ setting: { engine, workDir } }: TestHost): Promise<TestHost> {
    const n = this.hosts.length + 1;
    await this.do({ type: "member.add", member: makeMember(n, { software_version: SOFTWARE_VERSION }) });
    await this.do({ type: "member.activate", peer: `peer-${n}` });
    await cp(workDir, join(this.#root, `db-${n}`), {
      recursive: true,
      filter: (path) => basename(path) !== "admin.sock",
    });
    return this.#add(engine, n, true);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true;
    this.#electionSubscription?.[Symbol.dispose]();
    await Promise.all(this.hosts.map((host) => host.stop()));
    await using _elsewhere = this.#externalSupervisor;
    const { clock, privileged } = this;
    await using supervisor = new Supervisor({ clock, privileged, log: new RecordingLog() });
    for (const { directory, setting } of this.#directories()) {
      await supervisor.end(join(directory, "watchdog"), { timeoutMs: 5000 });
      await supervisor.end(setting.workDir, STOP_OPTIONS);
    }
    await rm(this.#root, { recursive: true });
  }

  *#directories(): Generator<{ readonly directory: string; readonly setting: EngineSetting }> {
    for (const { peer, setting } of this.hosts) yield { directory: join(this.#root, peer), setting };
  }

  async #add(engine: EngineKind, n: number, managed: boolean): Promise<TestHost> {
    const peer = `peer-${n}`;
    const setting: EngineSetting = {
      engine,
      name: `db-${n}`,
      uuid: null,
      workDir: join(this.#root, `db-${n}`),
      listen: { address: "127.0.0.1", port: await freePort() },
      command: null,
      managed,
    };
    if (!managed) await this.#runUnmanaged(setting);
    const host = new TestHost(this, { peer, directory: join(this.#root, peer), setting });
    this.hosts.push(host);
    await host.start();
    const engines = [{ uuid: host.uuid, name: setting.name, engine }];
    await this.do({ type: "member.update", peer, engines });
    return host;
  }

  async #runUnmanaged({ engine, workDir, listen }: EngineSetting): Promise<void> {
    await mkdir(workDir);
    const file = join(workDir, "redis.conf");
    await writeFile(file, `port ${listen.port}\nbind ${listen.address}\n`);
    const command =
      engine === "redis" ? (["redis-server", file] as const) : (["tarantool", INIT_FILE] as const);
    this.#externalSupervisor.run({ command: [...command], workDir });
  }

  /** Promotes the node that is being restored once it has loaded the backup. */
  async #promoteRestored({ term, restore, released }: Primary): Promise<void> {
    const { state } = this.registry;
    if (!released) await this.clock.sleep(ENGINE_LEASE_MS);
    while (state.masters.get(SET)?.term === term && !this.#isDisposed) {
      const host = this.hosts.find(({ uuid }) => uuid === restore?.node);
      const report = (await host?.status().catch(() => null))?.report ?? null;
      const counts = currentGenerationReport(state.masters.get(SET), report);
      if (host !== undefined && counts !== null && counts.history?.length !== 0) {
        if (state.masters.get(SET)?.term !== term) return;
        const { position } = counts;
        return this.do({
          type: "master.grant",
          replicaset: SET,
          version: 1,
          term,
          node: host.uuid,
          position,
        });
      }
      await this.clock.sleep(100);
    }
  }

  /** Moves the primary role to the node that the latest version specifies, or to another host after a failure. */
  async #electPrimary(): Promise<void> {
    const { state } = this.registry;
    const applied = appliedConfiguration(state);
    const set = applied?.replicaSets.find(({ uuid }) => uuid === SET);
    if (applied === null || set === undefined) return;
    const { version } = applied;
    const known = state.masters.get(SET);
    const of = { replicaset: SET, version };
    if (known === undefined) {
      await this.do({ type: "master.grant", ...of, term: 0, node: set.master, position: null });
    } else if (known.restore?.awaited === true) {
      await this.#promoteRestored(known);
    } else if (known.node !== null && known.version < version && known.node !== set.master) {
      await this.do({ type: "master.release", ...of, term: known.term, next: set.master });
    } else if (known.node === null && !known.released) {
      // Wait out the lease: the old primary's agent may have died before confirming its release.
      await this.clock.sleep(ENGINE_LEASE_MS);
      if (state.masters.get(SET)?.term !== known.term) return;
      const node = known.next ?? set.master;
      const position = known.position;
      await this.do({ type: "master.grant", ...of, term: known.term, node, position });
    } else if (known.released) {
      const next = this.hosts.find(({ uuid }) => uuid !== known.former) ?? this.hosts[0];
      const position = known.position ?? (await next?.status())?.report?.position ?? null;
      const node = next?.uuid ?? set.master;
      await this.do({ type: "master.grant", ...of, term: known.term, node, position });
    }
  }
}
