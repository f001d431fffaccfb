import type { SwimMessage } from "#shared/cluster/membership/swim-messages.ts";

import { MembershipSimulation, type Faults, type Host } from "./simulation.ts";

/** Maximum message delay, modeling a multi-rack LAN plus the receiver's event loop. */
const DELAY_MS_MAX = 10;
const IDLE_MS = 30_000;
/** Timeout for all members to detect a crash. */
const CRASH_MS_MAX = 90_000;

/** Detection times for one crash, in milliseconds since the crash. */
export interface Crash {
  readonly suspectedMs: number;
  readonly firstDeadMs: number;
  readonly halfMs: number;
  readonly mostMs: number;
  readonly allMs: number;
}

export interface Measured {
  /** Bytes of framed JSON that one idle agent sends per second. */
  readonly idleBytes: number;
  readonly idleMessages: number;
  /** Detection times for a host that hangs with its connections open (SIGSTOP, unplugged cable). */
  readonly silent: Crash;
  /** Detection times for a host whose connections close (kill -9). */
  readonly closed: Crash;
  /** Number of times any host marked a healthy host dead. */
  readonly falseDeaths: number;
  /** Number of distinct suspicions of healthy hosts. */
  readonly falseSuspicions: number;
}

/** Returns fault settings with only message delay and the given loss ratio. */
export function lossy(lossRatio: number, delayMsMax = DELAY_MS_MAX): Faults {
  return {
    lossRatio,
    delayMsMax,
    duplicateRatio: 0,
    partitions: false,
    crashes: false,
    restarts: false,
    stalls: false,
    leaves: false,
    noticeRatio: 0,
  };
}

/** Returns a fake peer id of realistic length. */
function idOf(i: number): string {
  return `12D3KooW${String(i).padStart(44, "x")}`;
}

/** Measures an idle cluster and then two consecutive host crashes, deterministically for the seed. */
export function measure(options: {
  readonly seed: number;
  readonly size: number;
  readonly lossRatio: number;
}): Measured {
  const sim = new MembershipSimulation(options.seed, options.size, lossy(options.lossRatio), { idOf });
  sim.converge();
  let [bytes, messages] = [0, 0];
  sim.onSent = (message) => {
    bytes += frameBytes(message);
    messages += 1;
  };
  const falsePositives = trackFalsePositives(sim);
  sim.runUntil(IDLE_MS);
  const agentSeconds = (options.size * IDLE_MS) / 1000;
  const [idleBytes, idleMessages] = [bytes / agentSeconds, messages / agentSeconds];
  const [first, second] = sim.hosts as [Host, Host];
  const silent = watchCrash(sim, first, falsePositives);
  sim.faults = { ...lossy(options.lossRatio), noticeRatio: 1 };
  const closed = watchCrash(sim, second, falsePositives);
  return { idleBytes, idleMessages, silent, closed, ...falsePositives.counts };
}

interface FalsePositives {
  readonly counts: { falseDeaths: number; falseSuspicions: number };
  check(host: Host, about: Host): void;
}

function trackFalsePositives(sim: MembershipSimulation): FalsePositives {
  const suspected = new Set<string>();
  const falsePositives: FalsePositives = {
    counts: { falseDeaths: 0, falseSuspicions: 0 },
    check: (host, about) => {
      const view = host.swim.view(about.id);
      if (view === null || about.truth !== "up") return;
      if (view.status === "dead") falsePositives.counts.falseDeaths += 1;
      if (view.status !== "suspect") return;
      suspected.add(`${about.id} ${view.incarnation}`);
      falsePositives.counts.falseSuspicions = suspected.size;
    },
  };
  sim.onChanged = (host, about) => falsePositives.check(host, about);
  return falsePositives;
}

/** Crashes the host and advances time until all other hosts have marked it dead. */
function watchCrash(sim: MembershipSimulation, victim: Host, falsePositives: FalsePositives): Crash {
  const startMs = sim.nowMs + sim.prng.below(1000); // Crash at a random time between two probes.
  const others = sim.hosts.filter(({ truth }) => truth === "up").length - 1;
  const knownMs: number[] = [];
  let suspectedMs = Number.NaN;
  sim.onChanged = (host, about) => {
    falsePositives.check(host, about);
    if (about !== victim) return;
    const status = sim.statusAt(host, victim);
    const sinceMs = sim.nowMs - startMs;
    if (status === "suspect" && Number.isNaN(suspectedMs)) suspectedMs = sinceMs;
    if (status === "dead") knownMs.push(sinceMs);
  };
  sim.runUntil(startMs);
  sim.crash(victim);
  while (knownMs.length < others && sim.nowMs < startMs + CRASH_MS_MAX) sim.runUntil(sim.nowMs + 100);
  if (knownMs.length < others) throw new Error(`only ${knownMs.length} of ${others} know of the crash`);
  const at = (part: number): number => knownMs[Math.ceil(others * part) - 1] ?? Number.NaN;
  return {
    suspectedMs,
    firstDeadMs: knownMs[0] ?? Number.NaN,
    halfMs: at(0.5),
    mostMs: at(0.99),
    allMs: at(1),
  };
}

/** Returns a message's wire size before encryption, including the mesh envelope and frame header. */
function frameBytes(message: SwimMessage): number {
  const piggybacked =
    message.type === "ping"
      ? { facts: 4_000_000_000 }
      : message.type === "ack"
        ? { clock: [1_800_000_000_000, 1_800_000_000_000] }
        : {};
  return 4 + JSON.stringify({ t: "swim", b: { message, ...piggybacked } }).length;
}
