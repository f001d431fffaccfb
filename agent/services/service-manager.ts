import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import { fail } from "#agent/services/checks/check-interface.ts";
import { checkOf, type CheckDeps } from "#agent/services/checks/create-check.ts";
import { Heartbeat } from "#agent/services/checks/heartbeat.ts";
import { ProcessTable } from "#agent/services/checks/process-table.ts";
import { CommandRunner } from "#agent/services/commands/command-runner.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SERVICES_PER_HOST_MAX, type ServiceReport } from "#shared/model/service-reports.ts";
import type { DeclaredEngine } from "#shared/registry/records/member.ts";
import { uncheckedHealth, type Health, type Verdict } from "#shared/services/health-state-machine.ts";
import { truncateOutputs } from "#shared/services/truncate-outputs.ts";
import type { ServiceSetting } from "#shared/services/service-config.ts";
import { ServiceHooks } from "./enable-disable-hooks.ts";
import { ServiceLocalState } from "./local-state.ts";
import { agentService, databaseServices, type BuiltInService } from "./built-in.ts";
import { registrationOf } from "./parse-registration.ts";
import { type MonitorDeps, ServiceMonitor } from "./service-monitor.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

const LOCAL_HOSTS = ["localhost", "127.0.0.1", "::1"];
const TICK_MS = 1000;
/** Service status changes within this window are published together. */
const DEBOUNCE_MS = 200;

interface Deps {
  readonly registry: Registry;
  readonly engines: EngineReports;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
}

interface Options {
  readonly dataDir: string;
  /** Distinguishes this agent's check processes from those of other agents on the host. */
  readonly uuid: string;
  readonly configured: readonly ServiceSetting[];
  /** Returns the databases that this host runs now. */
  readonly engines: () => readonly DeclaredEngine[];
  /** Default time that a service may go without sending a heartbeat. */
  readonly silentMs: number;
}

interface Entry {
  readonly monitor: ServiceMonitor;
  readonly heartbeat: Heartbeat | null;
  /** The definition of a service that uses the default heartbeat timeout. */
  readonly setting?: ServiceSetting;
  /** How long a locally registered service may fail before it is removed. Null for other services. */
  readonly forgetAfterMs: number | null;
  /** The uuid of the database that a built-in service checks. */
  readonly database?: string;
}

/** Schedules the health checks of this host's services and publishes status changes. */
export class Services implements LocalServices, AsyncDisposable {
  readonly #deps: Deps;
  #options: Options;
  readonly #localState: ServiceLocalState;
  readonly #checks: CheckDeps;
  readonly #databaseService: (database: DeclaredEngine) => BuiltInService;
  /** This host's monitored services, in the order in which they are reported. */
  readonly #entries = new Map<string, Entry>();
  readonly #listeners = new Set<() => void>();
  readonly #stack = new AsyncDisposableStack();
  readonly #stopped = new AbortController();
  #timer: IntervalTimer | null = null;
  #published = "";
  readonly #changes: Debouncer;

  private constructor(deps: Deps, options: Options, localState: ServiceLocalState) {
    const { clock } = deps;
    this.#deps = deps;
    this.#changes = this.#stack.use(new Debouncer(deps, () => this.#publish(), { afterMs: DEBOUNCE_MS }));
    this.#options = options;
    this.#localState = localState;
    this.#databaseService = databaseServices(deps);
    const commands = this.#stack.use(new CommandRunner(deps, { owner: options.uuid }));
    const whyNotContacted = (host: string): string | null => {
      const { state } = deps.registry;
      if (!isRehearsal(state)) return null;
      const isOwn = [...LOCAL_HOSTS, state.members.get(deps.self)?.addr].includes(host);
      return isOwn ? null : "not checked, because a rehearsal contacts no other host's services";
    };
    this.#checks = { clock, commands, processes: new ProcessTable(clock), whyNotContacted };
  }

  /** Loads the services without running any checks. */
  static async open(deps: Deps, options: Options): Promise<Services> {
    const localState = await ServiceLocalState.open(options.dataDir, deps.log);
    const services = new Services(deps, options, localState);
    services.#addAll();
    return services;
  }

  #addAll(): void {
    const { configured } = this.#options;
    const { log } = this.#deps;
    const agent = agentService(this.#deps);
    this.#entries.set(agent.subject.name, this.#builtInEntry(agent));
    this.#syncDatabases();
    for (const setting of configured) this.#entries.set(setting.name, this.#entryOf(setting, null));
    for (const [name, definition] of this.#localState.registered) {
      try {
        if (this.#entries.has(name))
          throw new Error("the agent's configuration now defines a service with this name");
        const setting = registrationOf(name, definition);
        this.#entries.set(name, this.#entryOf(setting, setting.forgetAfterMs));
      } catch (error) {
        log.warn({ service: name, err: error }, "ignoring a previously registered service");
      }
    }
  }

  get #monitorDeps(): MonitorDeps {
    const { clock, log } = this.#deps;
    return { clock, log, onChecked: (monitor, before) => this.#onChecked(monitor, before) };
  }

  #builtInEntry({ subject, check }: BuiltInService): Entry {
    const health = this.#localState.healthOf(subject.name) ?? uncheckedHealth();
    const monitor = new ServiceMonitor(this.#monitorDeps, { subject, check, health });
    return { monitor, heartbeat: null, forgetAfterMs: null };
  }

  /** Monitors the databases that this host has gained, unless a service has the name, and drops those it has lost. */
  #syncDatabases(): void {
    const databases = this.#options.engines();
    for (const [name, entry] of this.#entries) {
      const isLost = !databases.some((one) => one.uuid === entry.database && one.name === name);
      if (entry.database !== undefined && isLost) this.#forget(name, entry);
    }
    for (const one of databases) {
      if (this.#entries.has(one.name) || this.#entries.size >= SERVICES_PER_HOST_MAX) continue;
      this.#entries.set(one.name, { ...this.#builtInEntry(this.#databaseService(one)), database: one.uuid });
    }
  }

  #entryOf(setting: ServiceSetting, forgetAfterMs: number | null): Entry {
    const { clock } = this.#deps;
    const health = this.#localState.healthOf(setting.name) ?? uncheckedHealth();
    const subject = { ...setting, cluster: () => setting.cluster };
    if (setting.check.kind !== "heartbeat") {
      const check = checkOf(this.#checks, setting.check, setting);
      const monitor = new ServiceMonitor(this.#monitorDeps, { subject, check, health });
      return { monitor, heartbeat: null, forgetAfterMs };
    }
    const silentMs = setting.timeoutMs ?? this.#options.silentMs;
    const before = health.since === null ? fail("no heartbeat received yet") : health;
    const heartbeat = new Heartbeat(clock, { silentMs, before });
    // A self-reported status takes effect immediately. Polling only detects missed heartbeats.
    const own = { ...subject, fall: 1, rise: 1, timeoutMs: null, intervalMs: Math.ceil(silentMs / 4) };
    const monitor = new ServiceMonitor(this.#monitorDeps, {
      subject: own,
      check: () => heartbeat.check(),
      health,
    });
    return { monitor, heartbeat, forgetAfterMs, ...(setting.timeoutMs === null && { setting }) };
  }

  start(): void {
    const { registry, clock } = this.#deps;
    this.#timer = this.#stack.use(clock.every(TICK_MS, () => this.#tick()));
    // The service cluster that a service belongs to can depend on the registry.
    this.#stack.use(registry.watch(["cluster", "configVersions"], () => this.#publishIfChanged()));
    // A host lists its databases in its member record, so that changes whenever they do.
    this.#stack.use(registry.watch(["members"], () => this.#tick()));
    // A new database fails its first check while it starts. It should not look down until the next one is due.
    this.#stack.use(registry.watch(["configVersions", "masters"], () => this.#recheckFailingDatabases()));
    const hooks = { ...this.#deps, commands: this.#checks.commands, localState: this.#localState };
    this.#stack.use(new ServiceHooks(hooks, this.#options.configured)).start();
    this.#tick();
  }

  /** Changes the default heartbeat timeout, which starts again for each service that uses it. */
  setHeartbeatTimeout(silentMs: number): void {
    this.#options = { ...this.#options, silentMs };
    void this.#persist();
    for (const [name, { monitor, setting, forgetAfterMs }] of this.#entries) {
      if (setting === undefined) continue;
      monitor.end();
      this.#entries.set(name, this.#entryOf(setting, forgetAfterMs));
    }
    this.#tick();
  }

  reports(): readonly ServiceReport[] {
    return truncateOutputs([...this.#entries.values()].map(({ monitor }) => monitor.report));
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  async register(name: string, definition: Readonly<Record<string, unknown>>): Promise<ServiceReport> {
    const setting = registrationOf(name, definition);
    const known = this.#entries.get(name);
    if (known !== undefined && known.forgetAfterMs === null) {
      throw new AppError("change_refused", {
        what: `register ${name}`,
        reason: "this host's configuration already defines a service with that name; choose another name",
      });
    }
    if (known === undefined && this.#entries.size >= SERVICES_PER_HOST_MAX)
      throw new AppError("limit_reached", { what: "services on one host", limit: SERVICES_PER_HOST_MAX });
    known?.monitor.end();
    const entry = this.#entryOf(setting, setting.forgetAfterMs);
    this.#entries.set(name, entry);
    this.#localState.register(name, definition);
    await this.#localState.save();
    this.#tick();
    return entry.monitor.report;
  }

  async deregister(name: string): Promise<void> {
    const known = this.#requireEntry(name);
    if (known.forgetAfterMs === null) {
      throw new AppError("change_refused", {
        what: `deregister ${name}`,
        reason:
          "the service is defined by this host's configuration; only services registered through the API can be deregistered",
      });
    }
    this.#forget(name, known);
    await this.#localState.save();
  }

  heartbeat(name: string, verdict: Verdict): ServiceReport {
    const { heartbeat, monitor } = this.#requireEntry(name);
    if (heartbeat === null) {
      throw new AppError("change_refused", {
        what: `accept a heartbeat from ${name}`,
        reason: "the service has no `heartbeat` check; set one in the service definition",
      });
    }
    const before = monitor.health;
    heartbeat.record(verdict);
    monitor.recordVerdict(verdict);
    if (before.since !== monitor.health.since) this.#publishIfChanged();
    return monitor.report;
  }

  #requireEntry(name: string): Entry {
    const known = this.#entries.get(name);
    if (known === undefined) throw new AppError("not_found", { what: `the service ${name} on this host` });
    return known;
  }

  #forget(name: string, { monitor }: Entry): void {
    monitor.end();
    this.#entries.delete(name);
    this.#localState.forget(name);
    this.#publishIfChanged();
  }

  #tick(): void {
    this.#syncDatabases();
    // Run checks due within half a tick now, instead of delaying them to the next tick.
    const nowMs = this.#deps.clock.monotonicMs() + TICK_MS / 2;
    for (const { monitor } of this.#entries.values()) if (monitor.dueMs <= nowMs) monitor.poll();
    this.#pauseUntilDue();
  }

  #recheckFailingDatabases(): void {
    for (const { database, monitor } of this.#entries.values())
      if (database !== undefined && monitor.health.state === "fail") monitor.poll();
  }

  #onChecked(monitor: ServiceMonitor, before: Health): void {
    const { name } = monitor.subject;
    const entry = this.#entries.get(name);
    if (this.#stopped.signal.aborted || entry?.monitor !== monitor) return;
    const { forgetAfterMs } = entry;
    if (forgetAfterMs !== null && monitor.failedMs >= forgetAfterMs) {
      this.#deps.log.warn({ service: name }, "deregistering a service after a prolonged failure");
      this.#forget(name, entry);
    } else if (before.since !== monitor.health.since) this.#publishIfChanged();
    this.#pauseUntilDue();
  }

  /** Pauses the timer until the next check is due, to avoid waking an idle agent. */
  #pauseUntilDue(): void {
    const due = Math.min(...[...this.#entries.values()].map(({ monitor }) => monitor.dueMs));
    const idleMs = due - this.#deps.clock.monotonicMs() - TICK_MS / 2;
    if (due === Infinity) return;
    if (idleMs > TICK_MS) this.#timer?.pause(idleMs);
    else this.#timer?.resume();
  }

  #publishIfChanged(): void {
    if (JSON.stringify(this.reports()) !== this.#published) this.#changes.schedule();
  }

  #publish(): void {
    this.#published = JSON.stringify(this.reports());
    for (const listener of this.#listeners) listener();
    void this.#persist();
  }

  /** Saves the health of all services to disk. Never rejects. */
  async #persist(): Promise<void> {
    this.#localState.setHealth([...this.#entries].map(([name, { monitor }]) => [name, monitor.health]));
    try {
      await this.#localState.save();
    } catch (error) {
      this.#deps.log.warn({ err: error }, "failed to save the service state");
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort(new Error("the agent is shutting down"));
    this.#changes[Symbol.dispose]();
    for (const { monitor } of this.#entries.values()) monitor.end();
    await this.#stack.disposeAsync();
    await this.#persist();
  }
}
