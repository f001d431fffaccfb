import { setTimeout as sleep } from "node:timers/promises";

import { leaderOf, type AgentProcess } from "#test/support/agents.ts";

import type { Wish } from "./attempt.ts";
import { HOME, type Clients } from "./clients.ts";
import type { Action, Call } from "./history.ts";

/** Number of reads of each kind sent to a paused agent just before it resumes. */
const PROBES = 4;
/** Time for the probe requests to reach the paused agent's sockets. */
const PROBES_MS = 100;
/** Minimum pause. It exceeds the 2 s timeout between agents, so a resumed agent resends its pending requests. */
const STOPPED_MS_MIN = 2500;
/** Number of extra writes in flight when a fault is injected, in addition to the regular clients'. */
const CONTESTED = 8;
/** Client timeout at an isolated leader. It is shorter than the time the leader takes to step down. */
const IMPATIENT_MS = 400;
/** Number of write attempts that must finish or time out at an isolated leader. */
const ALONE_WRITES = 12;
/** Acknowledged writes between two leadership transfers. */
const HAND_OVER_WRITES = 5;

/** A running stream of conflicting writes. `stop` starts no more and resolves after the last response. */
interface Contest {
  over(): Promise<void>;
}

/** Injects faults into agents while the clients keep running. */
export class Trial {
  readonly #agents: readonly AgentProcess[];
  readonly #clients: Clients;
  readonly #nodes: readonly [string, string, ...string[]];
  #contests = 0;

  constructor(
    agents: readonly AgentProcess[],
    clients: Clients,
    nodes: readonly [string, string, ...string[]],
  ) {
    this.#agents = agents;
    this.#clients = clients;
    this.#nodes = nodes;
  }

  /** Waits until `writes` more writes are acknowledged. */
  async progress(writes: number): Promise<void> {
    const goal = this.#clients.acknowledged + writes;
    await this.#until(`${writes} more writes are acknowledged`, () => this.#clients.acknowledged >= goal);
  }

  /** Waits until all available agents name the same leader, because a single agent's view may be stale. */
  async leader(): Promise<AgentProcess> {
    let named: AgentProcess[] = [];
    await this.#up().until("all name the same leader", async () => {
      named = await Promise.all(this.#present().map((agent) => leaderOf(this.#agents, agent)));
      return new Set(named).size === 1;
    });
    return named[0] as AgentProcess;
  }

  async follower(): Promise<AgentProcess> {
    const leader = await this.leader();
    return this.#agents.find((agent) => agent !== leader) as AgentProcess;
  }

  /** Kills the agent with writes in flight, waits for more writes to succeed, then restarts it. */
  async kill(agent: AgentProcess, writes: number): Promise<void> {
    const contest = await this.#contest();
    this.#clients.away(agent);
    await agent.stop("SIGKILL");
    const answered = contest.over();
    await this.progress(writes);
    await this.#restart(agent);
    await answered;
  }

  /**
   * Pauses the agents with writes in flight while the others continue. On resuming they immediately serve reads, when a
   * former leader's state is most stale and a follower has not yet received the outcome of its writes.
   */
  async stop(agents: readonly AgentProcess[], writes: number): Promise<void> {
    const contest = await this.#contest();
    await this.#asleep(agents, contest, () => this.progress(writes));
  }

  /**
   * Pauses the leader while the other agents restart and elect a new one. Its sockets hold no sign of the election, so
   * it resumes as a stale leader until it reconnects. Requests are drained first: paused during a disk write, it would
   * consider its disk too slow to lead.
   */
  async depose(leader: AgentProcess, writes: number): Promise<void> {
    for (const agent of this.#agents) this.#clients.away(agent);
    await leader.until("nothing is under way", () => Promise.resolve(this.#clients.underWay === 0));
    await this.#asleep([leader], null, async () => {
      const others = this.#agents.filter((agent) => agent !== leader);
      await Promise.all(others.map((agent) => agent.stop("SIGKILL")));
      await Promise.all(others.map((agent) => this.#restart(agent)));
      await this.progress(writes);
    });
  }

  /**
   * Pauses the followers while clients write to the leader, then kills all agents and restarts the followers first.
   * Followers that were only paused would still read the leader's messages from their sockets.
   */
  async outvote(leader: AgentProcess, writes: number): Promise<void> {
    const others = this.#agents.filter((agent) => agent !== leader);
    for (const agent of others) {
      this.#clients.away(agent);
      agent.signal("SIGSTOP");
    }
    this.#clients.patienceMs = IMPATIENT_MS;
    const goal = this.#clients.writesTried + ALONE_WRITES;
    await this.#until("clients wrote at the leader", () => this.#clients.writesTried >= goal);
    this.#clients.away(leader);
    await Promise.all(this.#agents.map((agent) => agent.stop("SIGKILL")));
    this.#clients.patienceMs = null;
    await Promise.all(others.map((agent) => this.#restart(agent)));
    await this.progress(writes);
    await this.#restart(leader);
  }

  /** Transfers leadership repeatedly, so writes that one leader already accepted are resent to the next. */
  async handOver(times: number): Promise<void> {
    const contest = await this.#contest();
    for (let time = 0; time < times; time += 1) {
      const heir = await this.follower();
      await heir.post("/muster/v1/leader", { to: heir.name });
      await this.progress(HAND_OVER_WRITES);
    }
    await contest.over();
  }

  /** Stops the clients and records final linearizable reads at every agent, which must show all acknowledged writes. */
  async finish(): Promise<void> {
    await this.#clients.stop();
    for (const agent of this.#agents) {
      for (const wish of [readZones(), ...this.#nodes.map(readNode)]) {
        await agent.until("reads linearizably", async () => {
          const { outcome } = await this.#clients.ask(agent, wish);
          return outcome.type === "answered";
        });
      }
    }
  }

  async #asleep(
    agents: readonly AgentProcess[],
    contest: Contest | null,
    meanwhile: () => Promise<void>,
  ): Promise<void> {
    for (const agent of agents) {
      agent.signal("SIGSTOP");
      this.#clients.away(agent);
    }
    const written = contest?.over();
    const longEnough = sleep(STOPPED_MS_MIN);
    const asked: Promise<unknown>[] = [];
    try {
      await meanwhile();
      await longEnough;
      for (const agent of agents) asked.push(...this.#probes(agent));
      await sleep(PROBES_MS);
    } finally {
      for (const agent of agents) agent.signal("SIGCONT");
    }
    for (const agent of agents) this.#clients.back(agent);
    await Promise.all([written, ...asked]);
  }

  async #restart(agent: AgentProcess): Promise<void> {
    this.#clients.reborn(agent);
    await agent.start();
    this.#clients.back(agent);
  }

  /**
   * Starts writers on all agents that register and unregister the same node without idempotency keys. Successful
   * registrations and unregistrations must alternate, so a duplicated write is detectable. Resolves once the writers
   * are running.
   */
  async #contest(): Promise<Contest> {
    const present = this.#present();
    this.#contests += 1;
    const contest = this.#contests;
    const ending = new AbortController();
    let ended = 0;
    const { promise: atIt, resolve: go } = Promise.withResolvers<void>();
    const one = async (place: number): Promise<void> => {
      const agent = present[place % present.length] as AgentProcess;
      for (let turn = place; !ending.signal.aborted; turn += 1) {
        await this.#clients.ask(agent, this.#contested(turn, `contest-${contest}-${turn}-${place}`));
        ended += 1;
        if (ended === CONTESTED) go();
      }
    };
    const asked = Promise.all(Array.from({ length: CONTESTED }, (_, place) => one(place)));
    await atIt;
    return {
      over: async () => {
        ending.abort();
        await asked;
      },
    };
  }

  #contested(turn: number, uri: string): Wish {
    const [, node] = this.#nodes;
    const action: Action =
      turn % 2 === 0 ? { type: "register_node", node, zone: HOME, uri } : { type: "unregister_node", node };
    return { action, read: null, key: null };
  }

  /**
   * Sends reads to a paused agent. Call it just before resuming, or the agent would spend its first moments on requests
   * that have timed out.
   */
  #probes(agent: AgentProcess): Promise<Call>[] {
    const known: Wish = {
      ...readNode(this.#nodes[0]),
      read: { consistency: "default", min_index: this.#clients.newestIndex },
    };
    return Array.from({ length: PROBES }, () => [readZones(), known])
      .flat()
      .map((wish) => this.#clients.ask(agent, wish));
  }

  #until(what: string, holds: () => boolean): Promise<void> {
    return this.#up().until(what, () => Promise.resolve(holds()));
  }

  #present(): AgentProcess[] {
    return this.#agents.filter((agent) => !this.#clients.isAway(agent));
  }

  #up(): AgentProcess {
    return this.#present()[0] as AgentProcess;
  }
}

function readZones(): Wish {
  return { action: { type: "read_zones" }, read: { consistency: "linearizable", min_index: 0 }, key: null };
}

function readNode(node: string): Wish {
  return {
    action: { type: "read_node", node },
    read: { consistency: "linearizable", min_index: 0 },
    key: null,
  };
}
