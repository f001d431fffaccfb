import type { Lease, Login } from "#agent/databases/engines/engine-interface.ts";
import type {
  DataTask,
  GuardReply,
  GuardRequest,
  GuardState,
} from "#agent/databases/engines/postgres/guard/messages.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ProcessClock, type ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { EngineProcess, Write } from "./engine-model.ts";
import { CompanionLifetime, TICK_MS, WORK_DIR, type Machine } from "./machine.ts";
import { DataDirectory } from "./postgres-data.ts";
import { PostgresServer, versionOn } from "./postgres-server.ts";
import { DATA_PATH, REWOUND_WAL_PATH, runTask } from "./postgres-tasks.ts";

const CONFIG_PATH = `${WORK_DIR}/config`;
/** The parameters that the model lets operators set, with their defaults. Their values are numbers. */
const DEFAULTS: Settings = { statement_timeout: "0", lock_timeout: "0" };

interface Promotion {
  readonly term: number | null;
  untilMs: number;
  hasLapsed: boolean;
  isEnding: boolean;
}

/** A model of agent/databases/engines/postgres/guard/, with its server. If both pause, the guard wakes first. */
export class PostgresGuard implements EngineProcess {
  readonly machine: Machine;
  readonly life: ProcessLifetime;
  readonly guard: ProcessLifetime;
  readonly clock: ProcessClock;
  server: PostgresServer | null = null;
  #settings: Settings;
  #primary: Promotion | null = null;
  #queue: Promise<unknown> = Promise.resolve();
  #restarts = 0;
  #promotions = 0;
  #isDemoting = false;
  #stoppedCleanly = false;
  #task: GuardState["task"] = null;
  #failure: GuardState["failure"] = null;

  constructor(machine: Machine) {
    this.machine = machine;
    this.life = machine.newProcess();
    this.guard = new CompanionLifetime(machine.world, this.life);
    this.clock = new ProcessClock({ schedule: machine.world.schedule, life: this.guard, time: machine.time });
    this.#settings = JSON.parse(machine.disk.textAt(CONFIG_PATH) ?? "{}") as Settings;
  }

  get directory(): DataDirectory | null {
    const file = this.machine.disk.files.get(DATA_PATH);
    return file instanceof DataDirectory ? file : null;
  }

  get data(): readonly Write[] {
    return this.directory?.writes ?? [];
  }

  get isWritable(): boolean {
    this.#enforceLease();
    return this.server?.isWritable === true;
  }

  get hasOutlivedLease(): boolean {
    return this.guard.frozen && this.machine.uptimeMs() >= (this.#primary?.untilMs ?? Infinity);
  }

  get isLoading(): boolean {
    return this.server?.isLoading ?? this.directory !== null;
  }

  get isProvisioned(): boolean {
    return !this.isLoading && (this.server?.login ?? null) !== null;
  }

  readonly reach = (address: string): PostgresServer | null => {
    const { world } = this.machine;
    const machine = world.machineAt(address);
    if (machine?.engine?.life.frozen !== false || !world.reachesPort(this.machine, machine)) return null;
    const { server } = machine.engine as PostgresGuard;
    return server?.acceptsSessions === true && !server.isSuspended ? server : null;
  };

  write(write: Write, acknowledge: () => void): boolean {
    return this.isWritable && this.server?.write(write, acknowledge) === true;
  }

  extendLease({ term, untilMs }: Lease): void {
    const primary = this.#primary;
    if (primary?.term !== term || primary.isEnding) return;
    primary.untilMs = Math.max(primary.untilMs, untilMs);
    this.guard.enter(() => {
      if (primary !== this.#primary || primary.untilMs <= this.machine.uptimeMs()) return;
      primary.hasLapsed = false;
      if (this.server !== null) this.server.isSuspended = false;
    });
  }

  killGuard(): void {
    this.machine.killEngine();
  }

  option(name: string): string {
    return this.#settings[name] ?? DEFAULTS[name] ?? "";
  }

  acceptsLogin({ name, password }: Login): boolean {
    const login = this.server?.login;
    return login?.name === name && login.password === password;
  }

  tick(): void {
    this.#enforceLease();
    const fatal = this.server?.fatal ?? null;
    if (fatal === null) this.server?.tick();
    else this.#exit(fatal);
  }

  compact(): void {
    if (this.server?.isLoading === false && !this.server.isSuspended) this.server.checkpoint();
  }

  async respond(request: GuardRequest): Promise<GuardReply> {
    this.#enforceLease();
    const result = await this.#execute(request).catch((error: unknown) => ({ error: errorMessage(error) }));
    const { directory, machine } = this;
    const primary = this.#primary;
    const state: GuardState = {
      version: versionOn(machine),
      hasData: directory !== null,
      wal: this.#task === null ? (directory?.timelines ?? null) : null,
      dataBytes: directory?.bytes ?? 0,
      walBytes: 0,
      server: this.server?.id ?? null,
      isRestarting: this.#restarts > 0,
      stoppedCleanly: this.#stoppedCleanly,
      primary: primary && { term: primary.term, hasLapsed: primary.hasLapsed, isEnding: primary.isEnding },
      task: this.#task,
      failure: this.#failure,
      hasRewoundWal: this.#task === null && machine.disk.files.has(REWOUND_WAL_PATH),
    };
    return { ...result, state };
  }

  async #execute(request: GuardRequest): Promise<Omit<GuardReply, "state">> {
    const isIdle = this.#task === null && this.#restarts === 0;
    const isPrimary = this.#primary !== null || this.#promotions > 0;
    if (request.type === "validate") {
      const [option] =
        Object.entries(request.settings).find(
          ([name, value]) => !(name in DEFAULTS) || !/^\d+$/.test(value),
        ) ?? [];
      return option === undefined ? {} : { refused: { option, reason: "invalid parameter" } };
    }
    if (request.type === "configure") return { changed: await this.#configure(request.settings) };
    if (request.type === "start" && isIdle) await this.#enqueue(() => this.#startStandby());
    if (request.type === "begin" && this.#task === null && !isPrimary) this.#begin(request.task);
    if (request.type === "promote" && isIdle) {
      this.#promotions += 1;
      await this.#enqueue(() => this.#promote(request)).finally(() => (this.#promotions -= 1));
    }
    if (request.type === "renew") this.extendLease(request.lease);
    if (request.type === "demote" && isPrimary) this.#restartAsStandby();
    if (request.type === "restartStandby" && isIdle && !isPrimary) this.#restartAsStandby();
    return {};
  }

  async #configure(settings: Settings): Promise<readonly string[]> {
    const before = this.#settings;
    const changed = Object.keys({ ...before, ...settings }).filter((name) => before[name] !== settings[name]);
    if (changed.length === 0) return changed;
    await this.#takeTime(10);
    this.machine.disk.create(CONFIG_PATH, JSON.stringify(settings));
    this.#settings = settings;
    this.life.after(this.machine.world.prng.below(10), () => this.server?.reload(this.#settings));
    return changed;
  }

  #begin(task: DataTask): void {
    [this.#task, this.#failure] = [{ type: task.type, bytes: 0, totalBytes: 0 }, null];
    void this.#enqueue(async () => {
      await this.#stop();
      this.#failure = await runTask(this, task);
      this.#task = null;
      this.machine.world.record(`${this.machine.name}: ${task.type}: ${this.#failure?.message ?? "done"}`);
    });
  }

  async #startStandby(): Promise<void> {
    const { directory, machine } = this;
    if (this.server !== null) return;
    if (directory === null) throw new Error("there is no data directory");
    await this.#takeTime(50);
    for (const timeline of directory.historyFiles.keys())
      if (timeline > directory.timeline) directory.historyFiles.delete(timeline);
    directory.sync();
    this.server = new PostgresServer(this, directory, this.#settings);
    if (machine.disk.isFull) this.server.fatal = "could not write lock file: no space left on device";
  }

  async #promote({ lease, timeline }: Extract<GuardRequest, { type: "promote" }>): Promise<void> {
    const { server, machine } = this;
    if (server === null || server.isStopping || this.#primary !== null)
      throw new Error("no standby is running");
    const { history, target } = server.directory.timelines;
    if (target !== history.timeline) {
      await this.#stop();
      server.directory.adoptHistory(history);
      return this.#startStandby();
    }
    if (machine.disk.isFull) throw new Error("no space left on device");
    server.directory.adoptHistory(history, Math.max(target, (timeline ?? 0) - 1));
    await this.#takeTime(20);
    if (lease !== null && lease.untilMs <= machine.uptimeMs()) throw new Error("the lease has expired");
    const { term = null, untilMs = Infinity } = lease ?? {};
    this.#primary = { term, untilMs, hasLapsed: false, isEnding: server.isStopping };
    server.role = "promoting";
  }

  #restartAsStandby(): void {
    this.#fence();
    if (this.#isDemoting) return;
    this.#isDemoting = true;
    this.#restarts += 1;
    this.#enqueue(async () => {
      await this.#stop();
      this.#isDemoting = false;
      await this.#startStandby();
      this.#restarts -= 1;
    }).catch((error: unknown) => this.#exit(errorMessage(error)));
  }

  #fence(): void {
    if (this.#primary !== null) this.#primary.isEnding = true;
    if (this.server?.isStopping !== false) return;
    this.server.beginShutdown();
    if (this.#primary?.hasLapsed === true) this.server.kill();
  }

  async #stop(): Promise<void> {
    const { server } = this;
    this.#fence();
    while (this.server?.isRunning === true) await this.clock.sleep(TICK_MS);
    if (server !== null)
      this.#stoppedCleanly = server.directory.wasShutDown && this.#primary?.hasLapsed !== true;
    [this.server, this.#primary] = [null, null];
  }

  #enforceLease(): void {
    const primary = this.#primary;
    if (primary === null || primary.hasLapsed || this.machine.uptimeMs() < primary.untilMs) return;
    if (this.guard.frozen) return;
    primary.hasLapsed = true;
    if (this.server?.isStopping === false) this.server.suspend();
  }

  #exit(reason: string): void {
    this.machine.world.record(`${this.machine.name}: PostgreSQL has exited: ${reason}`);
    this.machine.killEngine();
  }

  #takeTime(msMax: number): Promise<void> {
    return this.clock.sleep(this.machine.world.prng.below(msMax));
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => {});
    return result;
  }
}
