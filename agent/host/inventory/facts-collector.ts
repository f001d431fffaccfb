import os from "node:os";

import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Inventory, StoragePaths } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import { assert } from "#shared/lib/assert.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { HostFacts, LiveFacts, StaticFacts } from "#shared/model/host-facts.ts";

import { oncePerBoot } from "./slow-facts-cache.ts";
import { LinuxMachine, type Machine } from "./system-reader.ts";
import { FactsChangeFilter } from "./facts-publish-throttle.ts";
import { Probe } from "./cached-deadline-reader.ts";
import { readCpu } from "./probes/cpu.ts";
import { readMemory, type Memory } from "./probes/memory.ts";
import { NetworkProbe, type Network } from "./probes/network.ts";
import { readActivity, readOs } from "./probes/os.ts";
import { StorageProbe } from "./probes/storage.ts";
import { TimeSync } from "./probes/time-sync.ts";
import { readSlowFacts, type SlowFacts } from "./slow-facts.ts";

/** How long agent startup waits for the first host facts. They usually take a few milliseconds. */
const FIRST_FACTS_MS = 250;
const LIVE_PERIOD_MS = 10_000;
const STATIC_PERIOD_MS = 60_000;
const PROBE_DEADLINE_MS = 5000;
/** Delay before the slow hardware facts are read, so that the rest of the agent can start first. */
const SLOW_PROBE_DELAY_MS = 1000;
/** Timeout for the child process that reads hardware facts, which takes many times longer on a busy machine. */
const SLOW_PROBE_TIMEOUT_MS = 30_000;

interface Deps {
  readonly log: Log;
  readonly clock: Clock;
  readonly machine?: Machine;
  readonly slow?: () => Promise<SlowFacts>;
}

type Probes = readonly { run(deadlineMs: number): Promise<void> }[];

interface Options {
  readonly paths: StoragePaths;
  /** File that caches the slow facts until the next reboot. If unset, they are read at every agent start. */
  readonly cacheFile?: string;
  readonly livePeriodMs?: number;
  readonly probeDeadlineMs?: number;
}

/** Collects this host's facts from /proc, /sys and the OS; the `systeminformation` package adds the rest. */
export class HostInventory implements Inventory {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #livePeriodMs: number;
  readonly #deadlineMs: number;
  readonly #cpu: Probe<StaticFacts["cpu"]>;
  readonly #memory: Probe<Memory>;
  readonly #os: Probe<StaticFacts["os"]>;
  readonly #activity: Probe<Pick<LiveFacts, "load" | "uptime_s">>;
  readonly #network: Probe<Network>;
  readonly #time: Probe<LiveFacts["clock"]>;
  readonly #slow: Probe<SlowFacts>;
  /** Resolves once the child process that reads hardware facts may compete with the starting agent for CPU. */
  readonly #slowProbeAllowed = Promise.withResolvers<void>();
  readonly #storage: StorageProbe;
  readonly #listeners = new Set<(facts: HostFacts) => void>();
  #facts: HostFacts | null = null;
  readonly #changeFilter = new FactsChangeFilter();
  readonly #running = new DisposableStack();
  readonly #closed = new AbortController();

  constructor(deps: Deps, options: Options) {
    const machine = deps.machine ?? new LinuxMachine();
    this.#clock = deps.clock;
    this.#log = deps.log;
    this.#livePeriodMs = options.livePeriodMs ?? LIVE_PERIOD_MS;
    this.#deadlineMs = options.probeDeadlineMs ?? PROBE_DEADLINE_MS;
    const probe = <T>(name: string, fallback: T, read: () => Promise<T>): Probe<T> =>
      new Probe(deps, { name, fallback, read, onLate: () => this.#assemble() });
    const monotonicMs = (): number => deps.clock.monotonicMs();
    const time = new TimeSync(machine, monotonicMs);
    const network = new NetworkProbe(machine, monotonicMs);
    this.#cpu = probe("cpu", cpuFallback(machine), () => readCpu(machine));
    this.#memory = probe("memory", { total: os.totalmem(), free: os.freemem() }, () => readMemory(machine));
    this.#os = probe("os", osFallback(), () => readOs(machine));
    this.#activity = probe("activity", { load: [0, 0, 0], uptime_s: 0 }, () => readActivity(machine));
    this.#network = probe("network", { addresses: [], bridges: [] }, () => network.read());
    this.#time = probe("clock", { synchronized: null, source: null }, () => time.read());
    const nothing = { model: null, physicalCores: null, sockets: null, virtualization: null };
    const read = deps.slow ?? (() => readSlowFacts(deps.clock, SLOW_PROBE_TIMEOUT_MS));
    const slow = () => this.#slowProbeAllowed.promise.then(read);
    const { cacheFile: file } = options;
    const { signal } = this.#closed;
    const readCached = (): Promise<SlowFacts> =>
      file === undefined ? slow() : oncePerBoot(slow, { file, machine, software: SOFTWARE_VERSION, signal });
    this.#slow = probe("slow", nothing, readCached);
    this.#storage = new StorageProbe({ ...deps, machine }, { paths: options.paths });
  }

  /** Reads the cheap facts, then continues in the background: slow facts once, the others periodically. */
  async start(): Promise<void> {
    await this.#read([...this.#staticProbes, ...this.#liveProbes], FIRST_FACTS_MS);
    this.#assemble();
    const readSlow = (): Promise<void> => this.#slow.run(SLOW_PROBE_TIMEOUT_MS).then(() => this.#assemble());
    void readSlow();
    void this.#clock
      .sleep(SLOW_PROBE_DELAY_MS, this.#closed.signal)
      .then(this.#slowProbeAllowed.resolve, () => undefined);
    void this.#time.run(this.#deadlineMs).then(() => this.#assemble());
    const onError = (err: unknown): void => this.#log.error({ err }, "failed to update the host facts");
    const repeat = (everyMs: number, work: () => Promise<void>): Loop =>
      this.#running.use(new Loop({ clock: this.#clock }, work, { everyMs, onError })).start();
    const read = (probes: Probes) => () => this.#read(probes, this.#deadlineMs).then(() => this.#assemble());
    repeat(STATIC_PERIOD_MS, read(this.#staticProbes));
    const retries = repeat(STATIC_PERIOD_MS, async () => {
      if (this.#slow.stale) await readSlow();
      else retries[Symbol.dispose]();
    });
    // The time synchronization probe rate-limits its own expensive queries.
    repeat(this.#livePeriodMs, read([...this.#liveProbes, this.#time]));
  }

  close(): void {
    this.#closed.abort();
    this.#running.dispose();
    this.#listeners.clear();
  }

  current(): HostFacts {
    assert(this.#facts !== null, "the inventory was started");
    return this.#facts;
  }

  async refresh(): Promise<HostFacts> {
    this.#slowProbeAllowed.resolve();
    await this.#read([...this.#staticProbes, ...this.#liveProbes, this.#time, this.#slow], this.#deadlineMs);
    this.#assemble();
    return this.current();
  }

  onChange(listener: (facts: HostFacts) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  paths(): StoragePaths {
    return this.#storage.paths;
  }

  setPaths(paths: StoragePaths): void {
    this.#storage.paths = paths;
    void this.#remeasureStorage();
  }

  async #remeasureStorage(): Promise<void> {
    await this.#storage.run(this.#deadlineMs); // May join a running measurement of the old storage paths.
    await this.#storage.run(this.#deadlineMs);
    this.#assemble();
  }

  get #staticProbes(): Probes {
    return [this.#cpu, this.#os];
  }

  get #liveProbes(): Probes {
    return [this.#memory, this.#activity, this.#network, this.#storage];
  }

  async #read(probes: Probes, deadlineMs: number): Promise<void> {
    await Promise.all(probes.map((probe) => probe.run(deadlineMs)));
  }

  #assemble(): void {
    const facts: HostFacts = {
      static: this.#static(),
      live: this.#live(),
      stale: this.#staleNames(),
      collected_at_ms: this.#clock.now(),
    };
    this.#facts = facts;
    if (!this.#changeFilter.take(facts, this.#clock.monotonicMs())) return;
    for (const listener of this.#listeners) listener(facts);
  }

  #static(): StaticFacts {
    const cpu = this.#cpu.value;
    const slow = this.#slow.value;
    const network = this.#network.value;
    return {
      cpu: {
        ...cpu,
        model: cpu.model ?? slow.model,
        physical_cores: cpu.physical_cores ?? slow.physicalCores,
        sockets: cpu.sockets ?? slow.sockets,
      },
      memory_total: this.#memory.value.total,
      os: { ...this.#os.value, virtualization: slow.virtualization },
      addresses: [...network.addresses],
      bridge_interfaces: [...network.bridges],
      software_version: SOFTWARE_VERSION,
    };
  }

  #live(): LiveFacts {
    return {
      memory_free: this.#memory.value.free,
      ...this.#activity.value,
      storage: this.#storage.value,
      clock: this.#time.value,
    };
  }

  #staleNames(): string[] {
    const probes = [this.#cpu, this.#memory, this.#os, this.#activity, this.#network, this.#time, this.#slow];
    const names = probes.filter((probe) => probe.stale).map((probe) => probe.name);
    return this.#storage.stale ? [...names, "storage"] : names;
  }
}

function cpuFallback(machine: Machine): StaticFacts["cpu"] {
  return {
    cores: machine.cores(),
    logical_cores: machine.cores(),
    physical_cores: null,
    sockets: null,
    numa_nodes: null,
    model: null,
    architecture: machine.architecture(),
  };
}

function osFallback(): StaticFacts["os"] {
  return {
    version: os.type(),
    family: null,
    name: null,
    semantic_version: null,
    kernel: os.release(),
    hostname: os.hostname(),
    virtualization: null,
  };
}
