import { setTimeout as sleep } from "node:timers/promises";

import { leaderOf, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import type { ClientRequest } from "./request-attempt.ts";
import { HOME_ZONE_ID, type Clients } from "./recording-clients.ts";
import type { Action, Call } from "./history-format.ts";

/** Number of reads of each kind sent to a paused agent just before it resumes. */
const PROBES = 4;
/** Time for the probe requests to reach the paused agent's sockets. */
const PROBES_MS = 100;
/** Minimum pause. It exceeds the 2 s timeout between agents, so a resumed agent resends its pending requests. */
const STOPPED_MS_MIN = 2500;
/** Number of extra writes in flight when a fault is injected, in addition to the regular clients'. */
const CONFLICTING_WRITERS = 8;
/** Client timeout at an isolated leader. It is shorter than the time the leader takes to step down. */
const SHORT_TIMEOUT_MS = 400;
/** Number of write attempts that must finish or time out at an isolated leader. */
const ISOLATED_LEADER_WRITES = 12;
/** Acknowledged writes between two leadership transfers. */
const HAND_OVER_WRITES = 5;

/** A running stream of conflicting writes. `stop` starts no more and resolves after the last response. */
interface ConflictingWrites {
  stop(): Promise<void>;
}

/** Injects faults into agents while the clients keep running. */
export class FaultInjector {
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
  async waitForWrites(writes: number): Promise<void> {
    const goal = this.#clients.acknowledged + writes;
    await this.#until(`${writes} more writes are acknowledged`, () => this.#clients.acknowledged >= goal);
  }

  /** Waits until all available agents name the same leader, because a single agent's view may be stale. */
  async leader(): Promise<AgentProcess> {
    let named: AgentProcess[] = [];
    await this.#anyAvailableAgent().until("all name the same leader", async () => {
      named = await Promise.all(this.#availableAgents().map((agent) => leaderOf(this.#agents, agent)));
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
    const contest = await this.#startConflictingWrites();
    this.#clients.exclude(agent);
    await agent.stop("SIGKILL");
    const drained = contest.stop();
    await this.waitForWrites(writes);
    await this.#restart(agent);
    await drained;
  }

  /**
   * Pauses the agents with writes in flight while the others continue. On resuming they immediately serve reads, when a
   * former leader's state is most stale and a follower has not yet received the outcome of its writes.
   */
  async stop(agents: readonly AgentProcess[], writes: number): Promise<void> {
    const contest = await this.#startConflictingWrites();
    await this.#whilePaused(agents, contest, () => this.waitForWrites(writes));
  }

  /**
   * Pauses the leader while the other agents restart and elect a new one. Its sockets hold no sign of the election, so
   * it resumes as a stale leader until it reconnects. Requests are drained first: paused during a disk write, it would
   * consider its disk too slow to lead.
   */
  async depose(leader: AgentProcess, writes: number): Promise<void> {
    for (const agent of this.#agents) this.#clients.exclude(agent);
    await leader.until("nothing is under way", () => Promise.resolve(this.#clients.inFlight === 0));
    await this.#whilePaused([leader], null, async () => {
      const others = this.#agents.filter((agent) => agent !== leader);
      await Promise.all(others.map((agent) => agent.stop("SIGKILL")));
      await Promise.all(others.map((agent) => this.#restart(agent)));
      await this.waitForWrites(writes);
    });
  }

  /**
   * Pauses the followers while clients write to the leader, then kills all agents and restarts the followers first.
   * Followers that were only paused would still read the leader's messages from their sockets.
   */
  async isolateLeaderAndCrash(leader: AgentProcess, writes: number): Promise<void> {
    const others = this.#agents.filter((agent) => agent !== leader);
    for (const agent of others) {
      this.#clients.exclude(agent);
      agent.signal("SIGSTOP");
    }
    this.#clients.timeoutMs = SHORT_TIMEOUT_MS;
    const goal = this.#clients.writesTried + ISOLATED_LEADER_WRITES;
    await this.#until("clients wrote at the leader", () => this.#clients.writesTried >= goal);
    this.#clients.exclude(leader);
    await Promise.all(this.#agents.map((agent) => agent.stop("SIGKILL")));
    this.#clients.timeoutMs = null;
    await Promise.all(others.map((agent) => this.#restart(agent)));
    await this.waitForWrites(writes);
    await this.#restart(leader);
  }

  /** Transfers leadership repeatedly, so writes that one leader already accepted are resent to the next. */
  async handOver(times: number): Promise<void> {
    const contest = await this.#startConflictingWrites();
    for (let time = 0; time < times; time += 1) {
      const candidate = await this.follower();
      await candidate.post("/muster/v1/leader", { to: candidate.name });
      await this.waitForWrites(HAND_OVER_WRITES);
    }
    await contest.stop();
  }

  /** Stops the clients and records final linearizable reads at every agent, which must show all acknowledged writes. */
  async finish(): Promise<void> {
    await this.#clients.stop();
    for (const agent of this.#agents) {
      for (const request of [readZones(), ...this.#nodes.map(readNode)]) {
        await agent.until("reads linearizably", async () => {
          const { outcome } = await this.#clients.send(agent, request);
          return outcome.type === "answered";
        });
      }
    }
  }

  async #whilePaused(
    agents: readonly AgentProcess[],
    contest: ConflictingWrites | null,
    meanwhile: () => Promise<void>,
  ): Promise<void> {
    for (const agent of agents) {
      agent.signal("SIGSTOP");
      this.#clients.exclude(agent);
    }
    const written = contest?.stop();
    const longEnough = sleep(STOPPED_MS_MIN);
    const pending: Promise<unknown>[] = [];
    try {
      await meanwhile();
      await longEnough;
      for (const agent of agents) pending.push(...this.#sendProbes(agent));
      await sleep(PROBES_MS);
    } finally {
      for (const agent of agents) agent.signal("SIGCONT");
    }
    for (const agent of agents) this.#clients.include(agent);
    await Promise.all([written, ...pending]);
  }

  async #restart(agent: AgentProcess): Promise<void> {
    this.#clients.recordRestart(agent);
    await agent.start();
    this.#clients.include(agent);
  }

  /**
   * Starts writers on all agents that register and unregister the same node without idempotency keys. Successful
   * registrations and unregistrations must alternate, so a duplicated write is detectable. Resolves once the writers
   * are running.
   */
  async #startConflictingWrites(): Promise<ConflictingWrites> {
    const present = this.#availableAgents();
    this.#contests += 1;
    const contest = this.#contests;
    const ending = new AbortController();
    let ended = 0;
    const { promise: started, resolve: go } = Promise.withResolvers<void>();
    const one = async (writerIndex: number): Promise<void> => {
      const agent = present[writerIndex % present.length] as AgentProcess;
      for (let turn = writerIndex; !ending.signal.aborted; turn += 1) {
        await this.#clients.send(
          agent,
          this.#conflictingWrite(turn, `contest-${contest}-${turn}-${writerIndex}`),
        );
        ended += 1;
        if (ended === CONFLICTING_WRITERS) go();
      }
    };
    const pending = Promise.all(
      Array.from({ length: CONFLICTING_WRITERS }, (_, writerIndex) => one(writerIndex)),
    );
    await started;
    return {
      stop: async () => {
        ending.abort();
        await pending;
      },
    };
  }

  #conflictingWrite(turn: number, uri: string): ClientRequest {
    const [, node] = this.#nodes;
    const action: Action =
      turn % 2 === 0
        ? { type: "register_node", node, zone: HOME_ZONE_ID, uri }
        : { type: "unregister_node", node };
    return { action, read: null, key: null };
  }

  /**
   * Sends reads to a paused agent. Call it just before resuming, or the agent would spend its first moments on requests
   * that have timed out.
   */
  #sendProbes(agent: AgentProcess): Promise<Call>[] {
    const known: ClientRequest = {
      ...readNode(this.#nodes[0]),
      read: { consistency: "default", min_index: this.#clients.newestIndex },
    };
    return Array.from({ length: PROBES }, () => [readZones(), known])
      .flat()
      .map((request) => this.#clients.send(agent, request));
  }

  #until(what: string, holds: () => boolean): Promise<void> {
    return this.#anyAvailableAgent().until(what, () => Promise.resolve(holds()));
  }

  #availableAgents(): AgentProcess[] {
    return this.#agents.filter((agent) => !this.#clients.isExcluded(agent));
  }

  #anyAvailableAgent(): AgentProcess {
    return this.#availableAgents()[0] as AgentProcess;
  }
}

function readZones(): ClientRequest {
  return { action: { type: "read_zones" }, read: { consistency: "linearizable", min_index: 0 }, key: null };
}

function readNode(node: string): ClientRequest {
  return {
    action: { type: "read_node", node },
    read: { consistency: "linearizable", min_index: 0 },
    key: null,
  };
}
