import type { Controller } from "#agent/ports/controllers.ts";
import type { Agent } from "./agent.ts";

const RUN_EVERY_MS = 200;

/** One agent's term as leader. Runs its controller with a model of the failure detector. */
export class Leadership implements Disposable {
  readonly #agent: Agent;
  readonly #controller: Controller;
  readonly #term: number;
  readonly #sinceMs: number;
  readonly #barrierMs = new Map<string, number>();
  /** When each host that does not respond will be declared dead. */
  readonly #deadAtMs = new Map<string, number>();
  readonly #timer: Disposable;
  #extraRunMs = Infinity;
  #isOver = false;

  constructor(agent: Agent, controller: Controller, term: number) {
    this.#agent = agent;
    this.#controller = controller;
    this.#term = term;
    this.#sinceMs = agent.clock.monotonicMs();
    this.#timer = agent.clock.every(RUN_EVERY_MS, () => this.#run());
  }

  recordBarrier(peer: string): void {
    this.#barrierMs.set(peer, this.#agent.clock.monotonicMs());
  }

  [Symbol.dispose](): void {
    this.#isOver = true;
    this.#timer[Symbol.dispose]();
    this.#controller.reset();
  }

  #run(): void {
    if (this.#isOver) return;
    const { clock, state, machine } = this.#agent;
    const nowMs = clock.monotonicMs();
    this.#controller.run({
      state,
      nowMs,
      term: this.#term,
      alive: this.#alive(nowMs),
      lastBarrierMs: (peer) => (peer === machine.peer ? nowMs : (this.#barrierMs.get(peer) ?? this.#sinceMs)),
      runAgain: (inMs) => this.#runAgain(inMs),
    });
  }

  #runAgain(inMs: number): void {
    const { clock, life } = this.#agent;
    const atMs = clock.monotonicMs() + inMs;
    if (inMs >= RUN_EVERY_MS || atMs >= this.#extraRunMs) return;
    this.#extraRunMs = atMs;
    life.after(inMs, () => {
      this.#extraRunMs = Infinity;
      this.#run();
    });
  }

  /** A failure is usually detected after seconds, but sometimes at once, while the host's lease still runs. */
  #alive(nowMs: number): Set<string> {
    const { cluster } = this.#agent;
    const { machines, prng } = cluster.world;
    const alive = new Set<string>();
    for (const machine of machines) {
      const other = cluster.agents.get(machine);
      if (other !== undefined && cluster.connects(this.#agent, other)) this.#deadAtMs.delete(machine.peer);
      else if (!this.#deadAtMs.has(machine.peer))
        this.#deadAtMs.set(machine.peer, nowMs + (prng.chance(0.2) ? 0 : 2000 + prng.below(3000)));
      if (nowMs < (this.#deadAtMs.get(machine.peer) ?? Infinity)) alive.add(machine.peer);
    }
    return alive;
  }
}
