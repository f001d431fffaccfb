import type { StateStorage } from "#agent/databases/engines/state-file.ts";
import type { Delegation } from "#shared/databases/ha/failsafe-renewer.ts";
import { Prng } from "#shared/lib/prng.ts";
import { ProcessClock, ProcessLifetime, type HostTime } from "#test/sim/cluster/process-lifetime.ts";
import { Schedule } from "#test/sim/cluster/virtual-time.ts";
import { Disk, SimulatedPath } from "./disk.ts";
import type { WatchdogProcess } from "./watchdog.ts";
import type { EngineModel, EngineProcess } from "./engine-model.ts";

export const TICK_MS = 50;
export const WORK_DIR = "/simulated/data";
export const AGENT_DIR = "/simulated/agent";
export const PORT = 7000;

/** The machines of a simulation, their network and virtual time. */
export class World implements Disposable {
  readonly schedule = new Schedule();
  readonly prng: Prng;
  /** Separate, so that datagrams do not change the rest of a seed's run. */
  readonly datagramPrng: Prng;
  /** The chance that a datagram is delayed by seconds. */
  datagramDelayChance = 0;
  /** Whether systemd restarts the watchdogs, and runs the databases as other users, whom no guard can stop. */
  hasSystemd = false;
  readonly model: EngineModel;
  readonly machines: Machine[] = [];
  /** Each partition separates its machines from all others. */
  readonly partitions = new Set<ReadonlySet<Machine>>();
  /** Each rule says whether it drops the traffic to a database's port. The agents and watchdogs stay connected. */
  readonly firewalls = new Set<(from: Machine, to: Machine) => boolean>();
  /** How many databases must have a write on disk before the Redis proxy acknowledges it; null without a proxy. */
  proxyQuorum: number | null = null;
  /** The longest time that loading, transferring or rewriting all data takes. */
  copyMsMax = 0;
  readonly trace: string[] = [];
  #ids = 0;

  constructor(seed: number, model: EngineModel) {
    this.prng = new Prng(seed);
    this.datagramPrng = new Prng(seed + 1);
    this.model = model;
    this.everyTick(() => {
      for (const { engine } of this.machines) if (engine?.life.frozen === false) engine.tick();
    });
  }

  get nowMs(): number {
    return this.schedule.nowMs;
  }

  /** When a load, transfer or rewrite of all data ends if it starts now. */
  copyEndsMs(): number {
    return this.nowMs + (this.copyMsMax === 0 ? 0 : this.prng.below(this.copyMsMax));
  }

  addMachine(): Machine {
    const machine = new Machine(this, this.machines.length + 1);
    this.machines.push(machine);
    return machine;
  }

  machineAt(address: string): Machine | undefined {
    return this.machines.find((machine) => machine.address === address);
  }

  connects(one: Machine, other: Machine): boolean {
    for (const side of this.partitions) if (side.has(one) !== side.has(other)) return false;
    return one.hasPower && other.hasPower;
  }

  /** Whether a host's traffic gets to the port of another's database, and back. */
  reachesPort(from: Machine, to: Machine): boolean {
    for (const drops of this.firewalls) if (from !== to && drops(from, to)) return false;
    return this.connects(from, to);
  }

  everyTick(run: () => void): void {
    this.schedule.after(TICK_MS, () => {
      this.everyTick(run);
      run();
    });
  }

  uniqueId(): string {
    this.#ids += 1;
    return `id${this.#ids}`;
  }

  record(text: string): void {
    this.trace.push(`${(this.nowMs / 1000).toFixed(3)} ${text}`);
  }

  [Symbol.dispose](): void {
    this.schedule[Symbol.dispose]();
  }
}

/** A host's hardware and its database process, both of which outlive the agent. */
export class Machine {
  readonly world: World;
  /** The host's name, which is also the uuid of its database. */
  readonly name: string;
  readonly peer: string;
  readonly address: string;
  readonly disk = new Disk();
  readonly time: HostTime;
  hasPower = true;
  /** How slow the agent finds itself. */
  health = { score: 0, loopDelayMs: 0 };
  /** Whether the installed engine has a newer data format than the initial one. */
  hasNewerEngine = false;
  /** The database receives no replication traffic until this time. */
  lagsUntilMs = 0;
  engine: EngineProcess | null = null;
  onEngineExit = (): void => {};
  /** The proxy that the clients of this machine's database use. It runs for as long as the simulation. */
  readonly proxy: ProcessLifetime;
  watchdog: WatchdogProcess | null = null;
  onWatchdogExit = (): void => {};
  agentRestartsWatchdog = true;
  /** Whether a watchdog on this machine has ever granted a lease. */
  hasGranted = false;
  /** What a restarted watchdog resumes. */
  storedDelegation: Delegation | null = null;
  /** Whether the last delegation was for a primary that no replica can replace. */
  isAlone = false;
  #hasKilledWatchdog = false;
  #bootMs = 0;

  constructor(world: World, number: number) {
    this.world = world;
    this.name = String.fromCharCode(96 + number);
    this.peer = `peer-${number}`;
    this.address = `${this.name}:${PORT}`;
    this.proxy = this.newProcess();
    this.time = { rate: 1 + (world.prng.next() - 0.5) / 50, wallOffsetMs: world.prng.below(200) };
  }

  readonly uptimeMs = (): number => (this.world.nowMs - this.#bootMs) * this.time.rate;

  /** The first watchdog after a boot starts at its first use, and counts as running. */
  get isWatchdogDown(): boolean {
    return this.watchdog === null && this.#hasKilledWatchdog;
  }

  newProcess(): ProcessLifetime {
    return new ProcessLifetime({ schedule: this.world.schedule, mayDie: () => false });
  }

  startEngine(): void {
    this.disk.sync();
    this.engine = this.world.model.start(this);
  }

  killEngine(): void {
    if (this.engine === null) return;
    this.engine.life.end();
    this.engine = null;
    this.onEngineExit();
  }

  killWatchdog(): void {
    this.watchdog?.life.end();
    this.watchdog = null;
    this.#hasKilledWatchdog = true;
    this.onWatchdogExit();
  }

  /** Whether replication traffic from the source arrives in this tick. */
  receivesFrom(source: Machine): boolean {
    const { world } = this;
    const isFlowing = world.nowMs >= this.lagsUntilMs && world.reachesPort(this, source);
    return isFlowing && source.engine?.life.frozen === false && world.prng.chance(0.8);
  }

  cutPower(): void {
    this.hasPower = false;
    this.killEngine();
    this.killWatchdog();
    this.disk.losePower(this.world.prng);
  }

  boot(): void {
    this.hasPower = true;
    this.#bootMs = this.world.nowMs;
    [this.storedDelegation, this.isAlone, this.#hasKilledWatchdog] = [null, false, false];
  }
}

/** A process that ends and pauses together with another, and can also pause alone. */
export class CompanionLifetime extends ProcessLifetime {
  readonly #main: ProcessLifetime;

  constructor({ schedule }: World, main: ProcessLifetime) {
    super({ schedule, mayDie: () => false });
    this.#main = main;
  }

  override get alive(): boolean {
    return this.#main.alive;
  }

  override enter(run: () => void): void {
    this.#main.enter(() => super.enter(run));
  }
}

/** The clock and disk as one run of the agent sees them. */
export class AgentProcess {
  readonly machine: Machine;
  readonly disk: Disk;
  readonly life: ProcessLifetime;
  readonly clock: ProcessClock;

  constructor(machine: Machine) {
    this.machine = machine;
    this.disk = machine.disk;
    this.life = machine.newProcess();
    this.clock = new ProcessClock({ schedule: machine.world.schedule, life: this.life, time: machine.time });
  }

  readonly writeDelay = (): Promise<void> => this.clock.sleep(this.machine.world.prng.below(10));

  readonly locate = async (path: string): Promise<SimulatedPath> => new SimulatedPath(this, path);

  readonly storage: StateStorage = {
    read: async (path) => this.disk.textAt(path),
    write: (path, text) => new SimulatedPath(this, path).write(text),
  };

  /** Runs a request in another process. It waits while either is frozen, and never settles if either dies. */
  call<T>(other: ProcessLifetime, run: () => T | Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const respond = async (): Promise<void> => {
        try {
          const result = await run();
          this.life.enter(() => resolve(result));
        } catch (error) {
          this.life.enter(() => reject(error));
        }
      };
      this.life.enter(() => other.enter(() => void respond()));
    });
  }
}
