import { basename, dirname, join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import {
  CONFIG_FILE,
  descriptionOf,
  frontendFiles,
  HAPROXY_ARGUMENTS,
  HAPROXY_PROGRAM,
  haproxyConfig,
  REPLACED_FILE,
  STATE_FILE,
  type HaproxyPlan,
  type Pool,
} from "#shared/scaling-groups/haproxy/config.ts";
import {
  isForBackend,
  keyOfSlot,
  parseReloads,
  serverStateFile,
  type Slot,
} from "#shared/scaling-groups/haproxy/replies.ts";
import { isOutgrown, serversOf, slotUpdateCommands } from "#shared/scaling-groups/haproxy/slots.ts";
import type { BalancerReport } from "#shared/model/balancer-report.ts";
import { bindableFrontends } from "./bindable-frontends.ts";
import { HaproxyFiles } from "./haproxy-files.ts";
import { askMaster, findWorkers, type BusySlots, type Worker } from "./haproxy-sockets.ts";
import { haproxyErrorsIn } from "./haproxy-trial.ts";
import { OldWorkers } from "./old-workers.ts";

const STOP_TIMEOUT_MS = 2000;
const RELOAD_TIMEOUT_MS = 10_000;
const RELOAD_POLL_MS = 20;
const OUTPUT_TAIL_CHARS = 500;

interface Deps {
  readonly supervisor: Pick<Supervisor, "run" | "end" | "whyNotIsolated" | "awaitsIsolation">;
  readonly privileged: Privileged | null;
  readonly clock: Clock;
  readonly log: Log;
  /** Called when HAProxy starts or restarts, at which point its backends may be outdated. */
  readonly onStart: () => void;
}

export interface HaproxySetup {
  readonly plan: HaproxyPlan;
  /** The certificates with their keys, by file name. */
  readonly certificates: Readonly<Record<string, string>>;
}

/** What HAProxy runs of a setup. */
export interface Served extends Pick<BalancerReport, "blocked"> {
  readonly plan: HaproxyPlan;
  readonly slots: SlotsByPool;
}

type SlotsByPool = ReadonlyMap<string, readonly Slot[]>;

/** HAProxy finds errors in a configuration, so waiting does not help. */
export class ConfigurationRejected extends Error {}

/** The host's HAProxy. It outlives the agent, which adopts it after a restart. */
export class Haproxy {
  readonly #deps: Deps;
  readonly #directory: string;
  readonly #files: HaproxyFiles;
  readonly #old: OldWorkers;
  /** The description of the plan that `serve` was last given. */
  #description: string | null = null;
  /** The description of a plan that HAProxy does not run yet, and in which it has found no error. */
  #accepted: string | null = null;
  /** Makes the next `serve` reload HAProxy, whose master then executes the installed program. */
  isReloadDue = false;

  constructor(deps: Deps, options: { readonly directory: string }) {
    this.#deps = deps;
    this.#directory = options.directory;
    this.#files = new HaproxyFiles(options.directory);
    this.#old = new OldWorkers(deps);
  }

  /**
   * Resolves once HAProxy runs this setup and routes to exactly its backends. Rejects if it cannot be configured yet;
   * a running HAProxy then keeps its former settings, with these backends.
   */
  async serve(setup: HaproxySetup): Promise<Served> {
    try {
      const served = await this.#serve(setup);
      this.#accepted = null;
      return served;
    } catch (cause) {
      const errors = await this.#errorsIn(setup);
      if (errors.length === 0) throw cause;
      throw new ConfigurationRejected(`HAProxy rejects its configuration: ${errors.join("; ")}`, { cause });
    }
  }

  async #serve(setup: HaproxySetup): Promise<Served> {
    const { pools } = setup.plan;
    const worker = await this.#currentWorker(setup);
    let slots = await route(worker, pools);
    const { plan, blocked } = await this.#bindable(setup.plan, worker);
    const isCurrent =
      !this.isReloadDue &&
      (await worker.description()) === descriptionOf(plan) &&
      !pools.some((pool) => isOutgrown(pool, slots.get(pool.name) ?? []));
    if (!isCurrent) slots = byPool(await (await this.#reload({ ...setup, plan }, slots)).slots());
    // systemd may restart the unit with these files, which must not name former backends.
    await this.#files.write(filesOf({ ...setup, plan }, slots, { keepsHealth: false }));
    await this.#old.tend((await findWorkers(this.#directory)).slice(1));
    return { plan, blocked, slots };
  }

  /** Returns the busy slots among those that match. An HAProxy that does not run has none. */
  async busySlots(matches: (slot: Slot) => boolean): Promise<readonly BusySlots[]> {
    const found: BusySlots[] = [];
    for (const [age, worker] of (await findWorkers(this.#directory)).entries()) {
      const slots = (await worker.slots()).filter((slot) => isForBackend(slot) && matches(slot));
      if (slots.length === 0) continue;
      const busy = await (age === 0 ? worker.busyAmong(closedOf(slots)) : this.#old.busySlotsOf(worker));
      found.push({
        worker,
        slots: slots.filter((one) => (age === 0 && one.isOpen) || busy.has(keyOfSlot(one))),
      });
    }
    return found;
  }

  async currentWorker(): Promise<Worker | undefined> {
    return (await findWorkers(this.#directory))[0];
  }

  async stop(): Promise<void> {
    this.#description = null;
    await this.#deps.supervisor.end(this.#directory, { timeoutMs: STOP_TIMEOUT_MS });
    await WorkloadPath.entry(this.#directory).remove();
  }

  async outputTail(): Promise<string> {
    return (await readOutputTail(this.#directory)).trim().slice(-OUTPUT_TAIL_CHARS);
  }

  /** Rejects until HAProxy has started. */
  async #currentWorker(setup: HaproxySetup): Promise<Worker> {
    const description = descriptionOf(setup.plan);
    const hasChanged = description !== (this.#description ?? description);
    this.#description = description;
    this.#supervise(setup);
    const worker = await this.currentWorker();
    if (worker !== undefined) return worker;
    // A changed setup may be the remedy for a failing start, so it does not wait for the restart delay.
    if (hasChanged) {
      await this.#deps.supervisor.end(this.#directory, { timeoutMs: STOP_TIMEOUT_MS });
      this.#supervise(setup);
    }
    throw new Error("HAProxy is not running");
  }

  /** Adopts or starts HAProxy, and sets what it starts with next time. */
  #supervise(setup: HaproxySetup): void {
    const { supervisor, onStart } = this.#deps;
    const command = [HAPROXY_PROGRAM, ...HAPROXY_ARGUMENTS] as const;
    const prepare = async (): Promise<readonly string[]> => {
      this.#files.forget();
      const { plan } = await this.#bindable(setup.plan, null);
      await this.#files.write(filesOf({ ...setup, plan }, new Map(), { keepsHealth: false }));
      return [];
    };
    const directories = [{ path: this.#directory }];
    const isolated = { unit: `balancer-${basename(this.#directory)}`, folders: directories, lowPorts: true };
    supervisor.run({ command, workDir: this.#directory, prepare, isolated }, { started: onStart });
  }

  async #bindable(plan: HaproxyPlan, worker: Worker | null) {
    const { supervisor, privileged } = this.#deps;
    const isIsolated =
      privileged !== null &&
      supervisor.whyNotIsolated(this.#directory) === null &&
      !supervisor.awaitsIsolation(this.#directory);
    const held = (await worker?.binds()) ?? new Map();
    const { frontends, blocked } = await bindableFrontends(plan.frontends, { held, isIsolated });
    return { plan: { ...plan, frontends }, blocked };
  }

  /** Starts and returns a new worker. The old one finishes its connections and exits. */
  async #reload(setup: HaproxySetup, slots: SlotsByPool): Promise<Worker> {
    const { clock } = this.#deps;
    this.isReloadDue = false;
    await this.#files.write(filesOf(setup, slots, { keepsHealth: true }));
    const reloads = async (): Promise<number> => parseReloads(await askMaster(this.#directory, "show proc"));
    const before = await reloads();
    // The master may close the connection without a reply, and refuses others until it has finished.
    await askMaster(this.#directory, "reload").catch(() => undefined);
    const deadlineMs = clock.monotonicMs() + RELOAD_TIMEOUT_MS;
    while (!((await reloads().catch(() => before)) > before) && clock.monotonicMs() < deadlineMs)
      await clock.sleep(RELOAD_POLL_MS);
    const worker = await this.currentWorker();
    if (worker === undefined || (await worker.description()) !== descriptionOf(setup.plan))
      throw new Error("HAProxy did not load its new configuration");
    return worker;
  }

  /** Returns HAProxy's errors in a setup, or none if it cannot be asked. */
  async #errorsIn(setup: HaproxySetup): Promise<readonly string[]> {
    const description = descriptionOf(setup.plan);
    if (this.#accepted === description) return [];
    const directory = join(dirname(this.#directory), `.${basename(this.#directory)}-trial`);
    const errors = await haproxyErrorsIn(directory, filesOf(setup, new Map(), {})).catch(() => null);
    if (errors?.length === 0) this.#accepted = description;
    return errors ?? [];
  }
}

function filesOf({ plan, certificates }: HaproxySetup, slots: SlotsByPool, { keepsHealth = false }) {
  return {
    ...certificates,
    ...frontendFiles(plan),
    [REPLACED_FILE]: "",
    [STATE_FILE]: serverStateFile(keepsHealth ? plan.pools.flatMap(({ name }) => slots.get(name) ?? []) : []),
    [CONFIG_FILE]: haproxyConfig(plan, serversOf(plan.pools, slots)),
  };
}

const byPool = (slots: readonly Slot[]): SlotsByPool => Map.groupBy(slots, ({ pool }) => pool);
const closedOf = (slots: readonly Slot[]): readonly Slot[] => slots.filter(({ isOpen }) => !isOpen);

/** Makes those pools that a worker has route to exactly their backends, and returns its slots. */
async function route(worker: Worker, pools: readonly Pool[]): Promise<SlotsByPool> {
  const slots = byPool(await worker.slots());
  const slotsOf = ({ name }: Pool): readonly Slot[] => slots.get(name) ?? [];
  const outdated = pools.filter((pool) => slotUpdateCommands(pool, slotsOf(pool)).length > 0);
  if (outdated.length === 0) return slots;
  const busy = await worker.busyAmong(closedOf(outdated.flatMap(slotsOf)));
  await worker.send(outdated.flatMap((pool) => slotUpdateCommands(pool, slotsOf(pool), busy)));
  return byPool(await worker.slots());
}
