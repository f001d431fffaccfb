import { AppError } from "#shared/errors/app-error.ts";
import type { SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { LogEntry } from "#shared/registry/log-entry.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Agent } from "./agent.ts";
import type { Machine, World } from "./models/machine.ts";

const RETRY_MS = 100;
const SUBMIT_MS = 5000;

/**
 * Consensus and the mesh between the agents. Raft has its own simulation and is assumed correct here: only a leader
 * with a quorum commits entries and serves read barriers.
 */
export class Cluster {
  readonly world: World;
  readonly committed: RegistryState;
  /** The running agents. */
  readonly agents = new Map<Machine, Agent>();
  leader: Agent | null = null;
  /** The chance that a message is delayed by seconds. */
  delayChance = 0;
  onCommit = (_command: Command, _by?: Agent): void => {};
  readonly #log = new Map<number, LogEntry>();
  #term = 0;

  constructor(world: World, state: RegistryState) {
    this.world = world;
    this.committed = state;
    world.everyTick(() => {
      if (!this.hasQuorum(this.leader) && world.prng.chance(0.1)) this.elect();
      this.#replicate();
    });
  }

  connects(one: Agent, other: Agent): boolean {
    return one.isActive && other.isActive && this.world.connects(one.machine, other.machine);
  }

  hasQuorum(agent: Agent | null): agent is Agent {
    let votes = 0;
    for (const other of this.agents.values()) if (agent !== null && this.connects(agent, other)) votes += 1;
    return votes > this.world.machines.length / 2;
  }

  /** Elects a leader if there is a quorum. A deposed leader keeps acting until it hears from the new one. */
  elect(): void {
    const able = [...this.agents.values()].filter((agent) => this.hasQuorum(agent));
    if (able.length === 0) return;
    this.leader = this.world.prng.pick(able);
    this.#term += 1;
    this.#catchUp(this.leader);
    this.leader.lead(this.#term);
    this.world.record(`${this.leader.machine.name} leads`);
  }

  /** Commits an operator's command at once if there is a quorum. Returns whether it succeeded. */
  operate(command: Command): boolean {
    return this.hasQuorum(this.leader) && this.#commit(command, {}).result.ok;
  }

  submit<C extends Command>(from: Agent, command: C, options: SubmitOptions): Promise<Submitted<C>> {
    return this.#viaLeader(
      from,
      options.timeoutMs ?? SUBMIT_MS,
      () => this.#commit(command, options, from) as Submitted<C>,
    );
  }

  readBarrier(from: Agent, timeoutMs: number): Promise<number> {
    return this.#viaLeader(from, timeoutMs, (leader) => {
      leader.leadership?.recordBarrier(from.machine.peer);
      return this.committed.index;
    });
  }

  /** Runs `handle` in another host's agent. The request or the response may be lost. */
  request<T>(from: Agent, peer: string, timeoutMs: number, handle: (to: Agent) => Promise<T>): Promise<T> {
    if (peer === from.machine.peer) return handle(from);
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const to = this.agents.values().find(({ machine }) => machine.peer === peer);
    let hasResponse = false;
    from.life.after(timeoutMs, () => hasResponse || reject(new AppError("peer_timeout", { peer })));
    if (to === undefined) return promise;
    const respond = (response: T): void =>
      this.#send(to, from, () => {
        hasResponse = true;
        resolve(response);
      });
    this.#send(from, to, () => void handle(to).then(respond, () => {}));
    return promise;
  }

  #send(from: Agent, to: Agent, deliver: () => void): void {
    if (from.life.alive && this.world.connects(from.machine, to.machine))
      to.life.after(this.#delayMs(), deliver);
  }

  #delayMs(): number {
    const { prng } = this.world;
    return prng.below(prng.chance(this.delayChance) ? 4000 : 10);
  }

  /** Runs `serve` once on a leader with a quorum, and resolves when `from` has applied the log up to that point. */
  #viaLeader<T>(from: Agent, timeoutMs: number, serve: (leader: Agent) => T): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    let isOver = false;
    from.life.after(timeoutMs, () => {
      if (!isOver) reject(new AppError("quorum_lost", { leader: null, missing: [] }));
      isOver = true;
    });
    const deliver = (index: number, result: T): void => {
      this.#replicate();
      if (isOver) return;
      if (from.state.index < index) return from.life.after(RETRY_MS, () => deliver(index, result));
      isOver = true;
      resolve(result);
    };
    // A delayed command can still commit after its sender has given up or died.
    const arrive = (): void => {
      const { leader } = this;
      if (!this.hasQuorum(leader) || !this.world.connects(from.machine, leader.machine))
        return from.life.after(RETRY_MS, () => isOver || arrive());
      const result = serve(leader);
      const { index } = this.committed;
      from.life.after(this.#delayMs(), () => deliver(index, result));
    };
    if (from.life.alive) this.world.schedule.after(this.#delayMs(), arrive);
    return promise;
  }

  #commit(command: Command, { expect }: Pick<SubmitOptions, "expect">, by?: Agent): Submitted {
    const index = this.committed.index + 1;
    const envelope = { v: 2, origin: `command-${index}`, session: 1, seq: 1, ack: 1, by: "agent" };
    const data = JSON.stringify({ ...envelope, at: this.world.nowMs, expect, command });
    const entry: LogEntry = { index, term: this.#term, kind: "command", data };
    const { result } = applyEntry(this.committed, entry);
    this.#log.set(index, entry);
    const text = JSON.stringify({ ...command, replicaset: undefined });
    this.world.record(`entry ${index} ${result?.ok === true ? "" : "REFUSED "}${text}`);
    if (result?.ok === true) this.onCommit(command, by);
    if (this.leader !== null) this.#catchUp(this.leader);
    return { index, result } as Submitted;
  }

  #replicate(): void {
    const { leader } = this;
    for (const agent of this.agents.values()) {
      if (leader === null || agent === leader || !this.connects(agent, leader)) continue;
      agent.follow();
      if (agent.state.index < this.committed.index && this.world.prng.chance(0.8)) this.#catchUp(agent);
    }
  }

  #catchUp(agent: Agent): void {
    while (agent.state.index < this.committed.index)
      agent.apply(this.#log.get(agent.state.index + 1) as LogEntry);
  }
}
