import type { Registry, Submitted } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { ProcessClock, ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { Agent } from "./agent.ts";
import type { Machine } from "./machine.ts";
import type { World } from "./world.ts";

const QUORUM_TIMEOUT_MS = 2500;
/** The mesh closes the connection to an agent that does not respond. */
const CALL_TIMEOUT_MS = 10_000;
const POLL_MS = 100;

/** One run of an agent: its waits, its lagging copy of the registry, and its requests to other agents. */
export class AgentProcess implements Pick<Registry, "state" | "submit" | "readBarrier"> {
  readonly world: World;
  readonly machine: Machine;
  readonly life: ProcessLifetime;
  readonly clock: ProcessClock;
  state: RegistryState;
  readonly #onChange: (before: RegistryState) => void;

  constructor(
    world: World,
    machine: Machine,
    state: RegistryState,
    onChange: (before: RegistryState) => void,
  ) {
    const { schedule } = world;
    [this.world, this.machine, this.state, this.#onChange] = [world, machine, state, onChange];
    this.life = new ProcessLifetime({ schedule, mayDie: () => false });
    this.clock = new ProcessClock({ schedule, life: this.life, time: { rate: 1, wallOffsetMs: 0 } });
  }

  /** Precedes each effect, and lets a fault or a write happen first. */
  step(what: string): Promise<void> {
    this.world.onStep(this.machine.peer, what);
    return this.#sleep(this.world.prng.between(1, 8));
  }

  async until(isDone: () => boolean, timeoutMs: number, signal?: AbortSignal): Promise<void> {
    for (let waitedMs = 0; !isDone(); waitedMs += POLL_MS) {
      if (waitedMs >= timeoutMs) throw new Error("timed out");
      await this.clock.sleep(POLL_MS, signal);
    }
  }

  /** Applies the log up to a state, unless this host is cut off from it. */
  follow(state = this.world.state): boolean {
    if (!this.world.hasQuorum(this.machine.peer)) return false;
    const before = this.state;
    if (state.index <= before.index) return true;
    this.state = state;
    this.#onChange(before);
    return true;
  }

  async readBarrier(): Promise<number> {
    await this.step("barrier");
    if (this.follow()) return this.state.index;
    await this.#sleep(QUORUM_TIMEOUT_MS);
    throw new AppError("quorum_lost", { leader: null, missing: [] });
  }

  async submit<C extends Command>(command: C): Promise<Submitted<C>> {
    const { world } = this;
    await this.step(`submit ${command.type}`);
    const hasQuorum = world.hasQuorum(this.machine.peer);
    if (world.isUnlucky(hasQuorum ? 0.05 : 0.2)) world.commitLate(command);
    else if (hasQuorum) {
      const [submitted, state] = [world.commit(command), world.state];
      await this.step("committed");
      if (this.follow(state)) return submitted;
    }
    await this.#sleep(QUORUM_TIMEOUT_MS);
    throw new AppError("outcome_unknown", { key: null });
  }

  /** Runs `handle` in another agent. It may run after the caller has given up. */
  async call<T>(
    to: string,
    { what, signal, timeoutMs = CALL_TIMEOUT_MS }: { what: string; signal: AbortSignal; timeoutMs?: number },
    handle: (other: Agent) => Promise<T>,
  ): Promise<T> {
    const [{ world }, { peer }] = [this, this.machine];
    await this.step(`send ${what}`);
    signal.throwIfAborted();
    const other = world.agents.get(to);
    if (other?.process.life.alive !== true || !world.reaches(peer, to))
      throw new AppError("peer_unreachable", { peer: to });
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const onAbort = (): void => reject(signal.reason);
    signal.addEventListener("abort", onAbort);
    this.life.after(timeoutMs, () => reject(new AppError("peer_timeout", { peer: to })));
    other.process.life.after(world.lagMs(), () => {
      const response = handle(other);
      const respond = (): void => {
        if (world.reaches(peer, to))
          this.life.after(world.lagMs(), () => void response.then(resolve, reject));
      };
      response.then(respond, respond);
    });
    return promise.finally(() => signal.removeEventListener("abort", onAbort));
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.life.after(ms, resolve));
  }
}
