import type { Activity } from "#agent/host/supervision/process-identity.ts";
import { consecutiveExits, restartDelayMs } from "#agent/host/supervision/restart-delay.ts";
import type { ProcessWatcher } from "#agent/host/supervision/supervisor.ts";
import type { AgentProcess } from "./models/machine.ts";

/** Keeps a machine's database process running, as the agent's `Supervisor` does. */
export class SimulatedSupervisor {
  readonly #agent: AgentProcess;
  /** Null while the process is meant to be stopped. */
  #watcher: ProcessWatcher | null = null;
  #exits = 0;
  #startedMs = 0;

  constructor(agent: AgentProcess) {
    this.#agent = agent;
    agent.machine.onEngineExit = () => agent.life.after(1, () => this.#restart());
  }

  supervise(watcher: ProcessWatcher): void {
    this.#watcher = watcher;
    this.#startAfter(0);
  }

  awaitsIsolation(): boolean {
    return false;
  }

  whyNotIsolated(): null {
    return null;
  }

  async hasEnded(): Promise<boolean> {
    return this.#agent.machine.engine === null;
  }

  async activityOf(): Promise<Activity | null> {
    const { engine, world } = this.#agent.machine;
    const cpuTicks = engine?.life.frozen === true ? 0 : world.nowMs;
    return engine && { cpuTicks, isWaiting: false, isRunnable: false, runMs: 0, waitMs: 0 };
  }

  async kill(): Promise<void> {
    await this.#agent.clock.sleep(20);
    this.#agent.machine.killEngine();
  }

  async end(): Promise<void> {
    this.#watcher = null;
    await this.kill();
    this.#agent.disk.sync();
    this.#exits = 0;
  }

  #restart(): void {
    if (this.#watcher === null) return;
    this.#watcher.ended?.({ type: "signal", signal: "SIGKILL" });
    this.#exits = consecutiveExits(this.#exits, this.#agent.clock.monotonicMs() - this.#startedMs);
    this.#startAfter(restartDelayMs(this.#exits));
  }

  #startAfter(delayMs: number): void {
    const { life, machine, clock } = this.#agent;
    life.after(delayMs + machine.world.prng.below(300), () => {
      if (this.#watcher === null) return;
      if (machine.engine === null) machine.startEngine();
      this.#startedMs = clock.monotonicMs();
      this.#watcher.started?.();
    });
  }
}
