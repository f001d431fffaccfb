import type { Process, SimHost } from "./host.ts";
import type { Schedule } from "./virtual-time.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import type { Prng } from "#shared/lib/prng.ts";
import { request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";

/** Delay before retrying the disaster when every possible set of survivors would still have a quorum. */
const RETRY_MS = 500;
/** Probability per poll that the simulated operator requests a cluster recovery. */
const RECOVERY_PROBABILITY = 0.3;

interface DisasterContext {
  readonly prng: Prng;
  readonly schedule: Schedule;
  readonly hosts: readonly SimHost[];
  members(): readonly SimHost[];
  readonly count: (what: string) => void;
  readonly note: (line: string) => void;
}

interface OperatorActions {
  /** Destroys the host's disk and schedules a replacement host. */
  lose(host: SimHost): void;
  /** Takes the host down until `untilMs`, preserving its disk. */
  sendAway(host: SimHost, untilMs: number): void;
  refused(error: unknown): void;
  /** Returns whether the registry log records the host as removed. */
  isRemoved(host: SimHost): boolean;
}

/**
 * Destroys the disks of a majority of voters, once per run. The operator then recovers the cluster on a survivor, from
 * its own registry copy or the best of the others. Some survivors return later with the old incarnation.
 */
export class Disaster {
  readonly #sim: DisasterContext;
  readonly #actions: OperatorActions;
  #chosen: SimHost | null = null;
  #nodes: readonly string[] = [];
  #over = false;

  constructor(sim: DisasterContext, actions: OperatorActions) {
    this.#sim = sim;
    this.#actions = actions;
  }

  /** Whether the disks were destroyed and the cluster has not recovered yet. */
  get isOngoing(): boolean {
    return this.#chosen !== null && !this.#over;
  }

  /** Triggers the disaster after `atMs`, retrying until survivors without a quorum exist or `calm` returns true. */
  scheduleAfter(atMs: number, calm: () => boolean): void {
    const { schedule } = this.#sim;
    schedule.after(atMs, () => {
      if (!calm() && !this.#strike()) this.scheduleAfter(RETRY_MS, calm);
    });
  }

  /** Requests a cluster recovery on the chosen survivor until it succeeds. */
  driveRecovery(host: SimHost, process: Process): void {
    if (host !== this.#chosen || this.#over) return;
    const { prng, count, note } = this.#sim;
    if ((process.cluster.identity?.incarnation ?? 1) > 1) {
      this.#over = true;
      count("recoveries done");
      note(`${host.peer} has recovered the cluster`);
      return;
    }
    if (!prng.chance(RECOVERY_PROBABILITY)) return;
    count("recoveries begun");
    const failed = recoveryOf(process.bootstrap.state);
    if (failed !== null) count(`recoveries broken off: ${failed}`);
    process.bootstrap
      .start("recover_cluster", request({ nodes: this.#nodes }))
      .catch((error: unknown) => this.#actions.refused(error));
  }

  /**
   * Returns whether a host can never learn of the recovery, because its stale registry lists no member of the recovered
   * cluster. The operator must clear it (docs/guides/RECOVERY.md).
   */
  isStranded(process: Process): boolean {
    const incarnationOf = (of: Process | null): number => of?.cluster.identity?.incarnation ?? 1;
    const own = incarnationOf(process);
    const later = this.#sim.members().filter((host) => incarnationOf(host.process) > own);
    const { members } = process.replica.state;
    return this.#over && later.length > 0 && !later.some(({ peer }) => members.has(peer));
  }

  #strike(): boolean {
    const { prng, schedule, hosts, count, note } = this.#sim;
    const members = this.#sim.members().filter((host) => !this.#actions.isRemoved(host));
    const left = pickSurvivors(members, prng);
    const [chosen, ...others] = left;
    if (chosen === undefined) return false;
    count("disasters");
    note(`only ${left.map(({ peer }) => peer).join()} are left`);
    this.#chosen = chosen;
    this.#nodes = prng.chance(0.7) ? others.map(({ address }) => address) : [];
    for (const host of hosts) {
      if (!host.retired && !left.includes(host) && !isOutside(host.process)) this.#actions.lose(host);
    }
    for (const host of others) {
      if (!prng.chance(0.5)) continue;
      count("stragglers");
      this.#actions.sendAway(host, schedule.nowMs + prng.between(2000, 10_000));
    }
    return true;
  }
}

/** Picks random survivors that can never form a quorum. Returns an empty list if there are none. */
function pickSurvivors(members: readonly SimHost[], prng: Prng): readonly SimHost[] {
  const left: SimHost[] = [];
  for (const host of prng.shuffle(members)) {
    if (left.length > 0 && prng.chance(0.2)) continue;
    if (canNeverCommit([...left, host])) left.push(host);
  }
  return left;
}

/** Returns whether the survivors lack a quorum in every Raft configuration that one of them holds. */
function canNeverCommit(survivors: readonly SimHost[]): boolean {
  const peers = new Set(survivors.map(({ peer }) => peer));
  return survivors.every(({ process }) => {
    if (process === null || process.replica.state.cluster === null) return false;
    const { voters, outgoing } = process.replica.status().config;
    return [voters, outgoing].some((set) => {
      const there = set.filter((peer) => peers.has(peer)).length;
      return set.length > 0 && 2 * there <= set.length;
    });
  });
}

/** Returns whether the agent has not joined the cluster yet, which exempts it from the disaster. */
function isOutside(process: Process | null): boolean {
  return process !== null && process.bootstrap.state.name !== "completed";
}

function recoveryOf(state: BootstrapState): string | null {
  return state.name === "completed" ? (state.recovery?.failure.code ?? null) : null;
}
