import { POSITION_FILE } from "#agent/databases/engines/redis/replication-position-file.ts";
import { SET } from "#test/support/fleet/replica-set-builder.ts";
import { TICK_MS, WORK_DIR, type Machine } from "./models/machine.ts";
import { PostgresGuard } from "./models/postgres-guard.ts";
import { crashWatchdog } from "./models/watchdog.ts";
import type { FailoverSimulation } from "./simulation.ts";

const LAG_MS_MAX = 3000;

/** Starts a fault at a machine. Returns the function that ends it, if it lasts. */
export type Fault = (sim: FailoverSimulation, machine: Machine) => (() => void) | void;

/** The failures and operator actions that a simulation chooses from. */
export const FAULTS = {
  "power cut": cutPower,

  "power outage"(sim) {
    const { machines, schedule, prng } = sim.world;
    const boots = machines.map((machine) => cutPower(sim, machine));
    return () => {
      for (const boot of boots) schedule.after(prng.below(prng.pick([200, 8000])), boot);
    };
  },

  "power cut of all others"(sim, spared) {
    const boots = sim.world.machines.filter((one) => one !== spared).map((one) => cutPower(sim, one));
    return () => {
      for (const boot of boots) boot();
    };
  },

  /** Leaves the replicas with different data, and keeps them from catching up until there is a primary again. */
  "power outage during lag"(sim, spared) {
    const { machines, schedule, prng } = sim.world;
    const stopReplicating = (one: Machine) => () => void (one.lagsUntilMs = Infinity);
    for (const one of machines) schedule.after(prng.below(LAG_MS_MAX), stopReplicating(one));
    const sizeOf = (one?: Machine): number => one?.engine?.data.length ?? NaN;
    // The lag outlasts several elections, but it ends, because a promotion may itself need replication.
    const latestMs = sim.world.nowMs + 50_000;
    const resume = (): void => {
      if (sim.oracle.observe() === undefined && sim.world.nowMs < latestMs) schedule.after(TICK_MS, resume);
      else for (const one of machines) one.lagsUntilMs = sim.world.nowMs;
    };
    schedule.after(LAG_MS_MAX, () => {
      const victims = machines.filter((one) => one !== spared || one === sim.primary);
      // The replica that is furthest behind may also come back without its recorded position, and then ranks last.
      const stale = victims.find(
        (one) =>
          sizeOf(one) < sizeOf(sim.primary) - 10 && !machines.some((other) => sizeOf(other) < sizeOf(one)),
      );
      for (const one of victims) schedule.after(prng.below(500), cutPower(sim, one));
      stale?.disk.files.delete(`${WORK_DIR}/${POSITION_FILE}`);
      resume();
    });
    sim.expectFaultsFor(LAG_MS_MAX + 500);
  },

  partition({ world }, machine) {
    const side = new Set([machine, ...world.machines.filter(() => world.prng.chance(0.2))]);
    world.partitions.add(side);
    world.record(`cut off: ${[...side].map(({ name }) => name).join(" ")}`);
    return () => void world.partitions.delete(side);
  },

  "slow mesh"({ cluster, world }) {
    cluster.delayChance = world.datagramDelayChance = 0.2;
    return () => void (cluster.delayChance = world.datagramDelayChance = 0);
  },

  "replication lag"({ world }, machine) {
    for (const one of world.machines)
      if (one === machine || world.prng.chance(0.5)) one.lagsUntilMs = world.nowMs + world.prng.below(8000);
  },

  "host pause": ({ cluster }, machine) =>
    pause(cluster.agents.get(machine), machine.engine, machine.watchdog),
  "agent pause": ({ cluster }, machine) => pause(cluster.agents.get(machine)),
  "database pause": (_sim, machine) => pause(machine.engine),

  "busy host"({ world: { prng, schedule } }, machine) {
    let isBusy = true;
    const waitForCpu = (): void => {
      const waitMs = prng.below(400);
      schedule.after(waitMs, pause(machine.engine));
      if (isBusy) schedule.after(waitMs + 30, waitForCpu);
    };
    waitForCpu();
    return () => void (isBusy = false);
  },

  "database crash": (_sim, machine) => machine.killEngine(),

  "newer engine"(sim, machine) {
    machine.hasNewerEngine = true;
    return sim.world.prng.chance(0.5) ? cutPower(sim, machine) : machine.killEngine();
  },

  "agent crash"(sim, machine) {
    sim.killAgent(machine);
    return () => sim.startAgent(machine);
  },

  "agent stop"(sim, machine) {
    const { prng, schedule } = sim.world;
    const agent = sim.cluster.agents.get(machine);
    const database = agent?.database ?? null;
    if (agent?.isActive !== true || database === null) return;
    agent.willRestart = prng.chance(0.5);
    agent.database = null;
    void database[Symbol.asyncDispose]().finally(() => {
      sim.killAgent(machine);
      schedule.after(prng.below(12_000), () => sim.startAgent(machine));
    });
  },

  "full disk"(_sim, { disk }) {
    disk.isFull = true;
    return () => void (disk.isFull = false);
  },

  "clock jump"({ world: { prng } }, { time }) {
    time.wallOffsetMs += prng.pick([-1, 1]) * prng.below(prng.pick([20_000, 86_400_000]));
  },

  "log compaction": (_sim, machine) => machine.engine?.compact(),
  "leader change": ({ cluster }) => cluster.elect(),

  switchover({ cluster, members, world, primary }) {
    // Naming a replica while there is no primary would force its promotion, at the price of data.
    if (primary === undefined) return;
    const next = world.prng.pick(members);
    const nodes = members.map((machine) => ({ uuid: machine.name, master: machine === next }));
    if (cluster.operate({ type: "replicaset.update", uuid: SET, nodes }))
      cluster.operate({ type: "config.apply" });
  },

  restore(sim, machine) {
    const data = [...(machine.engine?.data ?? [])];
    if (data.length === 0 || sim.hasRestored) return;
    sim.hasRestored = true;
    const { name, file } = sim.world.model.backUp(machine);
    const restore = async (): Promise<void> => {
      const staged = sim.cluster.agents.get(machine)?.database?.parts.reinitializer.staged;
      if (staged === undefined) return;
      machine.disk.files.set(`${await staged.begin()}/${name}`, file);
      await staged.finish(1);
      if (sim.cluster.operate({ type: "master.restore", replicaset: SET, node: machine.name, job: 1 }))
        sim.oracle.expectRestore(data);
    };
    return () => void restore().catch(() => sim.world.record(`cannot stage a backup in ${WORK_DIR}`));
  },
} satisfies Record<string, Fault>;

/** Faults that leave the leases to the watchdogs, or strike those. */
export const CONTROL_PLANE_FAULTS = {
  "all agents down": (sim) => stopAgents(sim, sim.world.machines),

  "quorum lost"(sim) {
    const { machines, prng } = sim.world;
    return stopAgents(sim, prng.shuffle(machines).slice(prng.below(Math.ceil(machines.length / 2))));
  },

  "all agents hang": ({ cluster }) => pause(...cluster.agents.values()),

  /** The quorum replaces the primary, and then fails before or after its successor has started. */
  "agents fail during a failover"(sim, machine) {
    const { machines, schedule, prng } = sim.world;
    const side = new Set([machine]);
    const failMs = 2000 + prng.below(2500);
    sim.killAgent(machine);
    if (prng.chance(0.5)) sim.world.partitions.add(side);
    schedule.after(failMs, () => {
      sim.world.partitions.delete(side);
      schedule.after(prng.below(8000), stopAgents(sim, machines));
    });
    sim.expectFaultsFor(failMs + 16_000);
  },

  "late datagrams"({ world }) {
    world.datagramDelayChance = 0.9;
    return () => void (world.datagramDelayChance = 0);
  },

  "watchdog crash": (_sim, machine) => crashWatchdog(machine),

  "processes killed"(sim, machine) {
    const { prng, machines, partitions } = sim.world;
    const names = PROCESSES.filter(() => prng.chance(0.7));
    const victims = prng.chance(0.2) ? machines : [machine];
    const side = new Set([machine]);
    if (prng.chance(0.3)) partitions.add(side);
    sim.world.record(`killed: ${names.join(" ")} on ${victims.map(({ name }) => name).join(" ")}`);
    for (const one of victims) killProcesses(sim, one, names);
    return () => {
      partitions.delete(side);
      if (names.includes("agent")) for (const one of victims) sim.startAgent(one);
    };
  },

  "watchdog pause": (_sim, machine) => pause(machine.watchdog),
} satisfies Record<string, Fault>;

/** Only PostgreSQL keeps running with damaged files. */
export const damagePage: Fault = (_sim, { engine }) => {
  if (engine instanceof PostgresGuard && engine.directory !== null) engine.directory.isDamaged = true;
};

/** Faults of the data's path alone. */
export const PORT_FAULTS = {
  "blocked port": (sim, machine) => block(sim, (_from, to) => to === machine),
  "all ports blocked": (sim) => block(sim, () => true),
  "blocked outgoing connections": (sim, machine) => block(sim, (from) => from === machine),
  "blocked in both directions": (sim, machine) => block(sim, (from, to) => [from, to].includes(machine)),
} satisfies Record<string, Fault>;

function block({ world }: FailoverSimulation, drops: (from: Machine, to: Machine) => boolean): () => void {
  world.firewalls.add(drops);
  return () => void world.firewalls.delete(drops);
}

/** The processes that keep a lease. A proxy keeps none, and the model's clients bypass it. */
export const PROCESSES = ["agent", "watchdog", "guard"] as const;

export function killProcesses(
  sim: FailoverSimulation,
  machine: Machine,
  names: readonly (typeof PROCESSES)[number][],
): void {
  if (names.includes("agent")) sim.killAgent(machine);
  if (names.includes("watchdog")) crashWatchdog(machine);
  if (names.includes("guard")) machine.engine?.killGuard?.();
}

/** All of muster's processes on a database's host. */
export const STALLABLE = [...PROCESSES, "proxy"] as const;

/** Stalls any of the processes of one machine or of several, while the databases keep running. */
export const stallAnyProcesses: Fault = (sim, machine) => {
  const { prng, machines } = sim.world;
  const othersChance = prng.pick([0, 0, 0.5]);
  const ends = machines
    .filter((one) => one === machine || prng.chance(othersChance))
    .map((one) =>
      stallProcesses(
        sim,
        one,
        STALLABLE.filter(() => prng.chance(0.7)),
      ),
    );
  return () => {
    for (const end of ends) end();
  };
};

/** The processes resume one by one. */
export function stallProcesses(
  { cluster, world }: FailoverSimulation,
  machine: Machine,
  names: readonly (typeof STALLABLE)[number][],
): () => void {
  const { engine, watchdog, proxy } = machine;
  const agent = cluster.agents.get(machine);
  const lives = { agent: agent?.life, watchdog: watchdog?.life, guard: engine?.guard, proxy };
  world.record(`stalled: ${names.join(" ")} on ${machine.name}`);
  for (const name of names) lives[name]?.freeze();
  return () => {
    for (const name of names) world.schedule.after(world.prng.below(500), () => lives[name]?.thaw());
  };
}

/** The agents return one by one. */
function stopAgents(sim: FailoverSimulation, machines: readonly Machine[]): () => void {
  const { schedule, prng } = sim.world;
  for (const machine of machines) sim.killAgent(machine);
  return () => {
    for (const machine of machines)
      schedule.after(prng.below(prng.pick([200, 8000])), () => sim.startAgent(machine));
  };
}

function cutPower(sim: FailoverSimulation, machine: Machine): () => void {
  sim.killAgent(machine);
  machine.cutPower();
  return () => {
    if (!machine.hasPower) machine.boot();
    sim.startAgent(machine);
  };
}

function pause(...processes: readonly (Pick<NonNullable<Machine["engine"]>, "life"> | null | undefined)[]) {
  for (const process of processes) process?.life.freeze();
  return (): void => {
    for (const process of processes) process?.life.thaw();
  };
}
