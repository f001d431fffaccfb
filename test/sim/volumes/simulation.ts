import { begin, FAULTS, OPERATIONS, type EventName } from "./faults.ts";
import type { Machine } from "./machine.ts";
import { World } from "./world.ts";

const DURATIONS_MS = [30, 300, 1500, 3000, 6000, 10_000, 20_000, 40_000];
/** How soon after the last fault the volumes must be served and redundant. */
const RECOVERY_MS = 90_000;
/** How soon after the loss of their owner the volumes must be written to again. */
const FAILOVER_MS = 15_000;

const LOSSES: readonly EventName[] = [
  "cut the power",
  "isolate the host",
  "stall the host",
  "fill the disk, and the registry's",
  "cut the links to the replica and the leader",
];

const NAMES = {
  faults: Object.keys(FAULTS) as EventName[],
  operations: [...Object.keys(OPERATIONS), "move", "move"] as EventName[],
};

/** One fault at one step of the agents, in place of random ones. */
export interface SingleFault {
  readonly step: number;
  readonly name: EventName;
  readonly host: number;
}

export interface Outcome {
  readonly violations: readonly string[];
  /** What has happened, for the test of coverage. */
  readonly events: ReadonlySet<string>;
  /** The number of steps at which a fault could begin. */
  readonly steps: number;
}

class Simulation {
  readonly events = new Set<string>();
  steps = 0;
  readonly #world: World;
  readonly #ends: (() => void)[] = [];

  constructor(world: World) {
    this.#world = world;
    for (const machine of world.machines) world.startAgent(machine);
    const tick = (): void => {
      this.#useVolumes();
      world.schedule.after(world.prng.between(200, 1500), tick);
    };
    tick();
  }

  /** Begins faults and operations at random times, and at random steps of what those set off. */
  async runRandomFaults(): Promise<void> {
    const world = this.#world;
    const { prng } = world;
    const [chance, lengthMs] = [prng.pick([0.005, 0.02, 0.05]), prng.pick([5000, 15_000, 40_000])];
    const faults = prng.shuffle(NAMES.faults).slice(0, prng.between(2, NAMES.faults.length));
    let left = prng.between(1, 8);
    const strike = (peer?: string): void => {
      const { host, replica } = prng.pick(world.volumes);
      const machine = world.machineOf(prng.pick([peer ?? host, host, replica?.host, undefined]));
      this.#begin(
        prng.pick(prng.chance(0.3) ? NAMES.operations : faults),
        machine ?? prng.pick(world.machines),
      );
    };
    if (prng.chance(0.7))
      await this.#run(() => this.#isRedundant(), RECOVERY_MS, "the volumes did not start");
    world.isRough = true;
    this.#atSteps((peer) => prng.chance(chance) && (left -= 1) >= 0 && strike(peer));
    for (let i = prng.between(1, 4); i > 0; i -= 1)
      world.schedule.after(prng.below(lengthMs), () => world.isRough && strike());
    await this.#run(() => false, lengthMs + 1000);
  }

  /** Creates the volumes, moves them, grows one, and loses their replica and then their owner. */
  async runScenario(fault: SingleFault): Promise<void> {
    const world = this.#world;
    this.#atSteps(
      () => this.steps === fault.step && this.#begin(fault.name, world.machines[fault.host] as Machine),
    );
    const replica = (): Machine => world.machineOf(world.volumes[0]?.replica?.host) ?? this.#owner();
    const scenario: (() => void)[] = [
      () => this.#begin("move", replica()),
      () => this.#begin("grow", this.#owner()),
      () => this.#begin("cut the power", replica(), 4000),
      () => this.#begin("cut the power", this.#owner(), 12_000),
      () => {},
    ];
    for (const next of scenario) {
      await this.#awaitRedundancy();
      if (this.steps >= fault.step) return;
      next();
    }
  }

  /** Ends all faults, and checks that the volumes recover, and then withstand one more. */
  async finish(): Promise<void> {
    const world = this.#world;
    world.isRough = false;
    this.#atSteps(() => {});
    for (const end of this.#ends) end();
    if (!(await this.#awaitRedundancy())) return;
    this.events.add("recovered");
    if (world.prng.chance(0.15)) return this.#loseAgents();
    if (world.prng.chance(0.15)) return this.#loseOwner();
    if (world.prng.chance(0.1)) await this.#loseIdleCopy();
  }

  async #loseIdleCopy(): Promise<void> {
    const world = this.#world;
    const restart = begin(world, "stop the user", this.#owner());
    const areEqual = (): boolean =>
      world.volumes.every(({ id, host, replica }) => {
        const isErased = [host, replica?.host].some((peer) => world.erased.has(`${peer} ${id}`));
        return replica?.state === "equal" && !isErased;
      });
    await this.#run(areEqual, RECOVERY_MS, "the unused copies did not become equal");
    const { host, replica } = world.prng.pick(world.volumes);
    this.#begin("replace the disk", world.machineOf(world.prng.pick([host, replica?.host])) as Machine, 3000);
    await this.#run(areEqual, RECOVERY_MS, "an unused copy was not built again");
    restart();
    if (await this.#awaitRedundancy()) this.events.add("rebuilt an unused copy");
  }

  async #loseAgents(): Promise<void> {
    const world = this.#world;
    const starts = world.userStarts;
    for (const name of [
      "lose the quorum",
      world.prng.pick(["kill all agents", "lose the quorum"] as const),
    ] as const)
      begin(world, name, this.#owner());
    await this.#run(() => false, 12_000);
    await this.#awaitWrites(RECOVERY_MS, "the volumes stopped without a quorum or agents");
    if (world.userStarts !== starts) world.oracle.fail("the user was restarted without a quorum");
    this.events.add("served without a quorum");
  }

  async #loseOwner(): Promise<void> {
    const world = this.#world;
    const starts = world.userStarts;
    begin(world, world.prng.pick(LOSSES), this.#owner());
    await this.#run(() => world.userStarts > starts, FAILOVER_MS, "no host took over in time");
    if (await this.#awaitRedundancy()) this.events.add("rebuilt a replica elsewhere");
  }

  /** Returns false if the volumes are excused from having two copies. */
  async #awaitRedundancy(): Promise<boolean> {
    const world = this.#world;
    // A host that cannot start the programs that replicate serves one copy until the user's next start.
    const isPlain = (): boolean =>
      this.#owner()
        .started.values()
        .some(({ mode }) => mode === "plain");
    // The only current copy was erased.
    const isLost = (): boolean =>
      world.volumes.some(({ id, host }) => world.erased.has(`${host} ${id}`)) &&
      world.volumes.some(({ replica }) => (replica?.state ?? "behind") === "behind");
    const isSettled = (): boolean => world.lateCommands === 0 && (this.#isRedundant() || isLost());
    const isDone = (): boolean => isSettled() || (isPlain() && this.#owner().isUserRunning);
    await this.#run(isDone, RECOVERY_MS, "the volumes did not become served and redundant");
    if (isLost() || isPlain()) {
      this.events.add(isLost() ? "lost its only copy" : "served plain");
      return false;
    }
    await this.#awaitWrites(RECOVERY_MS, "no write was acknowledged");
    return this.#isRedundant();
  }

  async #awaitWrites(ms: number, otherwise: string): Promise<void> {
    const { oracle, schedule, ids } = this.#world;
    const sinceMs = schedule.nowMs;
    const isWritten = (): boolean => {
      this.#useVolumes();
      return ids.every((id) => (oracle.acknowledgedMs.get(id) ?? 0) > sinceMs);
    };
    await this.#run(isWritten, ms, otherwise);
  }

  #isRedundant(): boolean {
    const world = this.#world;
    const isSound = ({ id, next, size, replica }: (typeof world.volumes)[number]): boolean => {
      const service = this.#owner().services.get(id);
      const isHeard = service?.silentSinceMs === null && replica?.host === world.volumes[0]?.replica?.host;
      return isHeard && next === null && service.daemon.setup.size === size;
    };
    return (
      this.#owner().isUserRunning && world.volumes.every((one) => world.isMirroring(one) && isSound(one))
    );
  }

  #owner(): Machine {
    return this.#world.machineOf(this.#world.state.volumes.get("a")?.host) as Machine;
  }

  #begin(name: EventName, machine: Machine, ms = this.#world.prng.pick(DURATIONS_MS)): void {
    const end = begin(this.#world, name, machine);
    this.#ends.push(end);
    this.#world.schedule.after(ms, end);
  }

  /** Writes are likeliest to go astray between two steps of an agent, so most are issued there. */
  #atSteps(inject: (peer: string) => unknown): void {
    this.#world.beforeStep = (peer) => {
      if (this.#world.prng.chance(0.3)) this.#useVolumes();
      this.steps += 1;
      inject(peer);
    };
  }

  #useVolumes(): void {
    for (const machine of this.#world.machines) machine.useVolume();
  }

  async #run(isDone: () => boolean, ms: number, otherwise?: string): Promise<void> {
    const world = this.#world;
    const { violations } = world.oracle;
    let hasEnded = false;
    if (violations.length > 0) return;
    await world.schedule.run(ms, () => {
      world.check();
      return (hasEnded = violations.length > 0 || isDone());
    });
    if (!hasEnded && otherwise !== undefined) world.oracle.fail(otherwise);
  }
}

export async function simulate(seed: number, fault?: SingleFault): Promise<Outcome> {
  using world = new World(seed);
  const simulation = new Simulation(world);
  await (fault === undefined ? simulation.runRandomFaults() : simulation.runScenario(fault));
  const { steps, events } = simulation;
  await simulation.finish();
  for (const type of world.applied) events.add(type);
  if (world.oracle.outdatedReads > 0)
    events.add(`outdated reads ${world.hasTimers ? "with" : "without"} timers`);
  return { violations: world.oracle.violations.slice(0, 1), events, steps };
}
