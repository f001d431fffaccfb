import type { Prng } from "#shared/lib/prng.ts";
import { AUTH } from "#test/support/fleet/agent-processes.ts";
import { killProcessIn, KINDS, pidIn } from "#test/support/database-hosts.ts";

import type { DatabaseHost } from "./host.ts";
import type { Member } from "./replica-set-load.ts";
import type { StatusWatch } from "./status-watch.ts";
import type { DatabaseFaultHarness } from "./harness.ts";
import type { TrialKind } from "./trial-engines.ts";

/** Reverts an injected fault. */
type Heal = () => Promise<void>;

/** Target of a fault: 0 is the current primary's host, 1 and 2 are the other hosts. */
type Role = 0 | 1 | 2;

interface Target {
  readonly world: DatabaseFaultHarness;
  readonly kind: TrialKind;
  /** All hosts, with the fault's target first. */
  readonly hosts: readonly [DatabaseHost, DatabaseHost, DatabaseHost];
}

interface Fault {
  /** Relative probability that this fault is selected. */
  readonly weight: number;
  /** The fault affects only muster itself. It runs alone, and every client must be served throughout. */
  readonly keepsServing?: boolean;
  readonly begin: (target: Target) => Promise<Heal>;
}

const nothing: Heal = async () => {};

const wait = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Limits the wait for writes to resume, since some faults prevent a quorum until they are healed. */
const WRITES_TIMEOUT_MS = 15_000;

/** Waits until the replica set accepts writes again or the timeout expires. */
async function waitForWrites(world: DatabaseFaultHarness, kind: TrialKind): Promise<boolean> {
  const writes = world.sets
    .get(kind)
    ?.untilMore(10)
    .then(
      () => true,
      () => false,
    );
  return (await Promise.race([wait(WRITES_TIMEOUT_MS), writes])) === true;
}

const all = async (started: readonly Promise<Heal>[]): Promise<Heal> => {
  const heals = await Promise.all(started);
  return async () => {
    await Promise.all(heals.map((heal) => heal()));
  };
};

/** Returns a handler that ignores errors while the host is powered off: its disk is unreadable and nothing runs. */
function ignoreIfPoweredOff(host: DatabaseHost): (error: unknown) => null {
  return (error) => {
    if (host.hasPower) throw error;
    return null;
  };
}

function signal(pid: number | null, name: NodeJS.Signals): void {
  try {
    if (pid !== null) process.kill(pid, name);
  } catch {
    // The process has already exited.
  }
}

function memberOn(world: DatabaseFaultHarness, kind: TrialKind, { agent }: DatabaseHost): Member | undefined {
  return world.sets.get(kind)?.members.find((member) => member.host === agent);
}

/** Requests a switchover of the engine's replica set to the given host. */
async function switchTo(world: DatabaseFaultHarness, kind: TrialKind, host: DatabaseHost): Promise<void> {
  // Naming a primary while a set has none forces the promotion, whatever it loses.
  if (!(await waitForWrites(world, kind)))
    return world.record("no switchover, because nothing accepts writes");
  const to = memberOn(world, kind, host);
  const sets = await host.agent.call("/api/v1/replicaset", { auth: AUTH, timeoutMs: 5000 }).catch(() => null);
  const known = (sets?.json?.data ?? {}) as Record<string, Record<string, unknown>>;
  const uuid = Object.keys(known).find((one) => to !== undefined && to.uuid in (known[one] ?? {}));
  if (uuid === undefined) return world.record(`${host.agent.name} does not tell its sets`);
  const body = { instance_uuid: to?.uuid };
  await postAndRecord(world, `for the master ${to?.name}`, host, `/api/v1/replicaset/${uuid}/master`, body);
  await postAndRecord(world, "for the switch", host, "/api/v1/version");
}

/** Sends a POST as an operator would, and records failures in the timeline instead of throwing. */
async function postAndRecord(
  world: DatabaseFaultHarness,
  what: string,
  { agent }: DatabaseHost,
  path: string,
  body?: object,
): Promise<void> {
  try {
    const { status, text } = await agent.call(path, { method: "POST", auth: AUTH, timeoutMs: 5000, body });
    world.record(`asked ${agent.name} ${what}: ${status} ${status < 300 ? "" : text}`);
  } catch (error) {
    world.record(`asked ${agent.name} ${what} in vain: ${String(error)}`);
  }
}

/** Faults that can be injected into database hosts. */
const FAULTS = {
  "power cut": { weight: 4, begin: ({ hosts: [host] }) => host.cutPower() },
  "power cut of two": {
    weight: 2,
    begin: ({ hosts: [host, other] }) => all([host.cutPower(), other.cutPower()]),
  },
  "power cut of all": { weight: 3, begin: ({ hosts }) => all(hosts.map((host) => host.cutPower())) },
  "end of the database": {
    weight: 3,
    begin: async ({ hosts: [host], kind }) => {
      for (const database of host.databases)
        if (database.kind === kind) await killProcessIn(database.workDir).catch(ignoreIfPoweredOff(host));
      return nothing;
    },
  },
  "end of the agent": { weight: 2, begin: ({ hosts: [host] }) => host.stopAgent("SIGKILL") },
  "stop of the agent": { weight: 2, begin: ({ hosts: [host] }) => host.stopAgent("SIGTERM") },
  "all agents down": {
    weight: 2,
    keepsServing: true,
    begin: ({ hosts }) => all(hosts.map((host) => host.stopAgent("SIGKILL"))),
  },
  "quorum lost": {
    weight: 2,
    keepsServing: true,
    begin: ({ hosts: [, ...others] }) => all(others.map((host) => host.stopAgent("SIGKILL"))),
  },
  "frozen database": {
    weight: 2,
    begin: async ({ hosts: [host], kind }) => {
      const directories = host.databases.filter((one) => one.kind === kind).map(({ workDir }) => workDir);
      const pids = await Promise.all(
        directories.map((directory) => pidIn(directory).catch(ignoreIfPoweredOff(host))),
      );
      // PostgreSQL's processes are not the one that the agent supervises.
      if (kind === "postgres")
        for (const directory of directories) pids.push(...(await host.pidsIn(directory)));
      for (const pid of pids) signal(pid, "SIGSTOP");
      return async () => pids.forEach((pid) => signal(pid, "SIGCONT"));
    },
  },
  "frozen agent": {
    weight: 2,
    begin: async ({ hosts: [{ agent }] }) => {
      const pid = agent.running ? agent.pid : null;
      signal(pid, "SIGSTOP");
      return async () => signal(pid, "SIGCONT");
    },
  },
  "frozen host": { weight: 2, begin: ({ hosts: [host] }) => host.freeze() },
  "host cut off": {
    weight: 4,
    begin: ({ world, hosts: [host, ...others] }) =>
      world.cut(
        others.flatMap(
          (other) =>
            [
              [host, other],
              [other, host],
            ] as const,
        ),
      ),
  },
  "host cannot be heard": {
    weight: 1,
    begin: ({ world, hosts: [host, ...others] }) => world.cut(others.map((other) => [host, other] as const)),
  },
  "host cannot hear": {
    weight: 1,
    begin: ({ world, hosts: [host, ...others] }) => world.cut(others.map((other) => [other, host] as const)),
  },
  "one path cut": {
    weight: 2,
    begin: ({ world, hosts: [host, other] }) =>
      world.cut([
        [host, other],
        [other, host],
      ]),
  },
  "all paths cut": {
    weight: 2,
    begin: ({ world, hosts }) =>
      world.cut(hosts.flatMap((from) => hosts.filter((to) => to !== from).map((to) => [from, to] as const))),
  },
  "lossy network": {
    weight: 1,
    begin: async ({ world }) => {
      await world.network.setPacketLoss(0.2);
      return () => world.network.setPacketLoss(0);
    },
  },
  "planned switch": {
    weight: 4,
    begin: async ({ world, kind, hosts: [host] }) => {
      await switchTo(world, kind, host);
      return nothing;
    },
  },
  "switch while agents stop": {
    weight: 2,
    begin: async ({ world, kind, hosts: [host, other] }) => {
      await switchTo(world, kind, other);
      return all([host.stopAgent("SIGTERM"), other.stopAgent("SIGTERM")]);
    },
  },
  "host away through two switches": {
    weight: 2,
    begin: async ({ world, kind, hosts: [host, ...others] }) => {
      const heal = await host.cutPower();
      for (const other of others) await switchTo(world, kind, other);
      await waitForWrites(world, kind);
      return heal;
    },
  },
  "full disk while a copy is made anew": {
    weight: 2,
    begin: async ({ world, kind, hosts: [selected, other] }) => {
      // Pick a replica, since a primary cannot be reinitialized.
      const host = world.sets.get(kind)?.master.host === selected.agent ? other : selected;
      const { uuid = "", name } = memberOn(world, kind, host) ?? {};
      const path = `/muster/v1/databases/${uuid}/renew`;
      await postAndRecord(world, `to make ${name} anew`, host, path, {});
      return host.fillDisk();
    },
  },
  "full memory": {
    weight: 2,
    begin: async ({ world, kind }) => {
      const set = world.sets.get(kind);
      if (set === undefined) return nothing;
      await set.fillMemory();
      await world.waitForWritesOrReason(set, "the memory limit is reached");
      return () => set.freeMemory();
    },
  },
  "full disk": { weight: 2, begin: ({ hosts: [host] }) => host.fillDisk() },
  "crashing scaling group": { weight: 1, begin: ({ world }) => world.applications.crash("site") },
  "hung scaling group": { weight: 1, begin: ({ world }) => world.applications.hang("site") },
  "crashing instance": { weight: 1, begin: ({ world }) => world.applications.crash("worker") },
} satisfies Record<string, Fault>;

export interface Step {
  /** Whether to wait, up to a timeout, for all replica sets to accept writes before injecting the fault. */
  readonly waits: boolean;
  /** Delay after the start of the previous fault. */
  readonly afterMs: number;
  readonly fault: keyof typeof FAULTS;
  readonly kind: TrialKind;
  readonly role: Role;
  readonly lastsMs: number;
}

const STEPS = [4, 8] as const;
const AFTER_MS = [0, 3000] as const;
const SHORT_MS = [200, 3000] as const;
const LONG_MS = [3000, 12_000] as const;
/** Long enough that status must name the outage. */
const OUTAGE_MS = [18_000, 30_000] as const;

/** Generates a random fault schedule from the seeded generator. */
export function randomSteps(random: Prng, kinds: readonly TrialKind[] = KINDS): readonly Step[] {
  const names = (Object.keys(FAULTS) as (keyof typeof FAULTS)[]).flatMap((name) =>
    // PostgreSQL's data need not fit in memory.
    Array.from(
      { length: name === "full memory" && kinds.includes("postgres") ? 0 : FAULTS[name].weight },
      () => name,
    ),
  );
  return Array.from({ length: random.between(...STEPS) }, () => ({
    waits: random.chance(0.6),
    afterMs: random.between(...AFTER_MS),
    fault: random.pick(names),
    kind: random.pick(kinds),
    // Half of the faults target a primary.
    role: random.pick([0, 0, 1, 2] as const),
    lastsMs: random.between(
      ...random.pick<readonly [number, number]>([SHORT_MS, SHORT_MS, SHORT_MS, LONG_MS, OUTAGE_MS]),
    ),
  }));
}

/** Injects the scheduled faults. Resolves when the last one is healed. */
export async function injectFaults(
  world: DatabaseFaultHarness,
  status: StatusWatch,
  steps: readonly Step[],
): Promise<void> {
  const over: Promise<void>[] = [];
  for (const { waits, afterMs, fault, kind, role, lastsMs } of steps) {
    const { keepsServing = false }: Fault = FAULTS[fault];
    if (keepsServing) await Promise.all(over).then(() => status.untilCalm());
    if (waits) await Promise.all([...world.sets.keys()].map((one) => waitForWrites(world, one)));
    await wait(afterMs);
    const host = world.hostOf(kind, role);
    const hosts = [host, ...world.hosts.filter((other) => other !== host)] as unknown as Target["hosts"];
    const name = `${fault} (${host.agent.name}, ${kind})`;
    world.record(`>>> ${name}, for ${lastsMs} ms`);
    const inject = async (): Promise<void> => {
      // The full-memory fault is not counted as self-healing: it lasts until the replica set has handled it.
      const counts = Number(fault !== "full memory");
      world.faults += counts;
      try {
        const heal = await FAULTS[fault].begin({ world, kind, hosts });
        const fromMs = Date.now();
        await wait(keepsServing ? Math.max(lastsMs, OUTAGE_MS[0]) : lastsMs);
        if (keepsServing) status.requireService(fromMs, name);
        await heal();
      } finally {
        world.faults -= counts;
      }
      world.record(`<<< ${name}`);
    };
    const done = inject();
    done.catch(() => {}); // The `Promise.all` after the loop reports the error.
    over.push(done);
    if (keepsServing) await done;
  }
  await Promise.all(over);
}
