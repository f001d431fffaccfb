import { basename, join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { probePort } from "#agent/lib/probe-port.ts";
import { conflictingListener, listenersOn } from "#agent/host/supervision/listening-sockets.ts";
import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Backend } from "#shared/elastic/balancer-backends.ts";
import type { Routes } from "#shared/elastic/address-balancers.ts";
import {
  CONFIG_FILE,
  HAPROXY_ARGUMENTS,
  parseReloads,
  poolOf,
  slotUpdateCommands,
  type Slot,
} from "#shared/elastic/haproxy-config.ts";
import type { HaproxySetup } from "./haproxy-setup.ts";
import { askMaster, findWorkers, type Worker } from "./haproxy-sockets.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";

export const HAPROXY_PROGRAM = "haproxy";
const STOP_TIMEOUT_MS = 2000;
const RELOAD_TIMEOUT_MS = 10_000;
const RELOAD_POLL_MS = 20;
const OUTPUT_TAIL_CHARS = 500;
/** Allows for two lost SYNs. */
const PROBE_TIMEOUT_MS = 4000;
const UNREACHABLE = new Set(["ETIMEDOUT", "EHOSTUNREACH", "ENETUNREACH"]);

interface Deps {
  readonly supervisor: Pick<Supervisor, "run" | "end">;
  readonly clock: Clock;
  /** Called when HAProxy starts or restarts, at which point its backends may be outdated. */
  readonly onStart: () => void;
}

/** One HAProxy in its own directory. It outlives the agent, which adopts it after a restart. */
export class Haproxy {
  readonly #deps: Deps;
  readonly #directory: string;
  /** The description of the setup that `serve` was last given. */
  #description: string | null = null;
  /** The description and the backends that the files hold, as JSON. */
  #written: string | null = null;

  constructor(deps: Deps, options: { readonly directory: string }) {
    this.#deps = deps;
    this.#directory = options.directory;
  }

  /**
   * Resolves once HAProxy runs this setup and routes to exactly its backends. Rejects if it cannot be configured yet;
   * a running HAProxy then keeps its former settings, with these backends.
   */
  async serve(setup: HaproxySetup): Promise<void> {
    const { description, routes } = setup;
    const hasChanged = description !== (this.#description ?? description);
    this.#description = description;
    this.#supervise(setup);
    const [worker] = await findWorkers(this.#directory);
    if (worker === undefined) {
      // A changed setup may be the remedy for a failing start, so it does not wait for the restart delay.
      if (hasChanged) await this.#restart(setup);
      throw new Error("HAProxy is not running");
    }
    let slots = routes === null ? [] : await route(worker, routes);
    if (worker.pid === null) return this.#replaceIfOutdated(setup);
    const running = await worker.description();
    if (running !== description) {
      const successor = await this.#reload(setup, slots, Number(running?.split(" ")[0]));
      // The former worker had no slots for a new port.
      if (routes?.backends.some(({ furtherPort }) => furtherPort)) slots = await route(successor, routes);
    }
    // systemd may restart the unit with these files, which must not name former backends.
    await this.#writeFiles(setup, serversOf(slots));
  }

  /**
   * Returns the backends that get requests or still have some. An old worker's backends cannot be changed, so all of
   * them count until it has exited. An HAProxy that does not run has none.
   */
  async busyBackends(): Promise<readonly Backend[]> {
    const found: Backend[] = [];
    for (const worker of await findWorkers(this.#directory)) {
      const slots = await worker.slots();
      const busy = await worker.busyAmongClosed(slots);
      for (const { name, isOpen, address, port } of slots)
        if (isOpen || busy.has(name)) found.push({ address, port });
    }
    return found;
  }

  /** Closes the connections to backends at these addresses, unless their hosts still respond. Returns those backends. */
  async closeLostConnections(addresses: ReadonlySet<string>): Promise<readonly Backend[]> {
    const closeIn = async (worker: Worker): Promise<readonly Backend[]> => {
      const slots = (await worker.slots()).filter(({ address }) => addresses.has(address));
      const busy = await worker.busyAmong(slots);
      const probed = await Promise.all(
        slots.map(async (slot) => (busy.has(slot.name) && (await isLost(slot)) ? [slot] : [])),
      );
      // A slot may have got another backend during the probes.
      const now = probed.flat().length === 0 ? [] : await worker.slots();
      const lost = probed
        .flat()
        .filter((one) => now.some((slot) => slot.name === one.name && slot.address === one.address));
      await worker.send(lost.map((slot) => `shutdown sessions server ${poolOf(slot)}/${slot.name}`));
      return lost.map(({ address, port }) => ({ address, port }));
    };
    return (await Promise.all((await findWorkers(this.#directory)).map(closeIn))).flat();
  }

  async stop(): Promise<void> {
    this.#description = null;
    await this.#deps.supervisor.end(this.#directory, { timeoutMs: STOP_TIMEOUT_MS });
    await WorkloadPath.entry(this.#directory).remove();
  }

  async outputTail(): Promise<string> {
    return (await readOutputTail(this.#directory)).trim().slice(-OUTPUT_TAIL_CHARS);
  }

  /** Adopts or starts HAProxy, and sets what it starts with next time. */
  #supervise(setup: HaproxySetup): void {
    const { supervisor, onStart } = this.#deps;
    const command = [HAPROXY_PROGRAM, ...HAPROXY_ARGUMENTS] as const;
    const prepare = async (): Promise<readonly string[]> => {
      this.#written = null;
      await this.#writeFiles(setup, setup.routes?.backends ?? []);
      return [];
    };
    const directories = [{ path: this.#directory }];
    const isolated = { unit: `balancer-${basename(this.#directory)}`, folders: directories, lowPorts: true };
    supervisor.run({ command, workDir: this.#directory, prepare, isolated }, { started: onStart });
  }

  async #restart(setup: HaproxySetup): Promise<void> {
    await this.#deps.supervisor.end(this.#directory, { timeoutMs: STOP_TIMEOUT_MS });
    this.#supervise(setup);
  }

  /** A standalone HAProxy can neither reload nor pass on its listening socket, so a change restarts it. */
  async #replaceIfOutdated(setup: HaproxySetup): Promise<void> {
    const config = await this.#file(CONFIG_FILE).readText();
    if (config === setup.standaloneConfig?.()) return;
    await this.#requireBindable(setup, Number(/^ +bind \S+:(\d+)/m.exec(config)?.[1]));
    await this.#restart(setup);
  }

  /** Starts and returns a new worker. The old one finishes its connections and exits. */
  async #reload(setup: HaproxySetup, slots: readonly Slot[], runningPort: number): Promise<Worker> {
    const { clock } = this.#deps;
    await this.#requireBindable(setup, runningPort);
    await this.#writeFiles(setup, serversOf(slots), slots);
    const reloads = async (): Promise<number> => parseReloads(await askMaster(this.#directory, "show proc"));
    const before = await reloads();
    // The master may close the connection without a reply, and refuses others until it has finished.
    await askMaster(this.#directory, "reload").catch(() => undefined);
    const deadlineMs = clock.monotonicMs() + RELOAD_TIMEOUT_MS;
    while (!((await reloads().catch(() => before)) > before) && clock.monotonicMs() < deadlineMs)
      await clock.sleep(RELOAD_POLL_MS);
    const [worker] = await findWorkers(this.#directory);
    if (worker === undefined || (await worker.description()) !== setup.description)
      throw new Error("HAProxy did not load its new configuration");
    return worker;
  }

  /** Rejects if HAProxy could not listen. It would pause the old worker's listener for seconds while it retries. */
  async #requireBindable({ listen, port }: HaproxySetup, runningPort: number): Promise<void> {
    let error = await portBindError(port === runningPort ? 0 : port, listen);
    // Unlike the agent, an isolated HAProxy may bind ports below 1024.
    if (error === "EACCES" && (await readPidFile(this.#directory))?.unit !== undefined)
      error = conflictingListener(await listenersOn(port), listen) === null ? null : "EADDRINUSE";
    if (error !== null)
      throw new Error(
        `cannot listen on port ${port} of ${listen} (${error}); the former settings stay in use`,
      );
  }

  async #writeFiles(
    { description, files }: HaproxySetup,
    servers: readonly (Backend | null)[],
    health: readonly Slot[] = [],
  ): Promise<void> {
    const content = JSON.stringify([description, servers, health]);
    if (content === this.#written) return;
    this.#written = null;
    const contents = files(servers, health);
    for (const [name, text] of Object.entries(contents)) await this.#writeReadable(name, text);
    for (const name of await WorkloadPath.entry(this.#directory).list())
      if (name.endsWith(".pem") && !Object.hasOwn(contents, name)) await this.#file(name).remove();
    this.#written = content;
  }

  /** Writes a file that HAProxy can read as another user. No third user can enter the directory. */
  async #writeReadable(name: string, content: string): Promise<void> {
    await this.#file(name).write(content);
    await using file = await this.#file(name).open();
    await file.chmod(0o644);
  }

  #file(name: string): WorkloadPath {
    return WorkloadPath.entry(join(this.#directory, name));
  }
}

/** A host that refuses a connection also resets those that it has lost. */
async function isLost({ address: host, port }: Backend): Promise<boolean> {
  const error = await probePort({ host, port }, PROBE_TIMEOUT_MS);
  return error !== null && UNREACHABLE.has(error);
}

/** Makes a worker route to exactly these backends, and returns its slots. */
async function route(worker: Worker, { backends: known, unheard }: Routes): Promise<readonly Slot[]> {
  const slots = await worker.slots();
  const backends = [...known, ...slots.filter(({ isOpen, address }) => isOpen && address === unheard)];
  if (slotUpdateCommands(slots, backends).length === 0) return slots;
  await worker.send(slotUpdateCommands(slots, backends, await worker.busyAmongClosed(slots)));
  return worker.slots();
}

/** Backends keep their slots in a new worker, because hashing by source depends on the slot. */
function serversOf(slots: readonly Slot[]): readonly (Backend | null)[] {
  return slots.map((slot) => (slot.isOpen ? pickFields(slot, ["address", "port", "furtherPort"]) : null));
}
