import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { callOverSocket, pause } from "./load-generator.ts";

const POLL_INTERVAL_MS = 100;

/** Polls all agents and records the leader of each Raft term. */
export class LeaderMonitor implements AsyncDisposable {
  readonly #leaders = new Map<number, string>();
  readonly #stop = new AbortController();
  readonly #work: Promise<unknown>;

  constructor(agents: readonly AgentProcess[]) {
    this.#work = Promise.all(agents.map((agent) => this.#poll(agent)));
  }

  /** Number of elections won since monitoring started, excluding the initial leader's. */
  get changes(): number {
    return Math.max(0, this.#leaders.size - 1);
  }

  /** The observed leaders in term order. */
  get history(): string {
    return [...this.#leaders]
      .toSorted(([a], [b]) => a - b)
      .map(([term, leader]) => `${leader} in ${term}`)
      .join(", ");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#work;
  }

  async #poll(agent: AgentProcess): Promise<void> {
    while (!this.#stop.signal.aborted) {
      const response = await callOverSocket(agent, "/muster/v1/status");
      const registry = response === "away" || response instanceof Error ? null : response.json?.registry;
      if (typeof registry?.leader === "string") this.#leaders.set(registry.term as number, registry.leader);
      await pause(POLL_INTERVAL_MS);
    }
  }
}
