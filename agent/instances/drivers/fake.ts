import { setTimeout as sleep } from "node:timers/promises";

import type { Driver, Launch, Limits, Seen, Up } from "./driver.ts";

/** A host's simulated instances. The map outlives the agent. */
export type FakeRuns = Map<string, Seen>;

const START_MS_MAX = 60_000;

/** Simulates instances without running anything, for trial clusters and tests with thousands of instances. */
export class FakeDriver implements Driver {
  readonly kind = "fake";
  readonly #runs: FakeRuns;

  constructor(runs: FakeRuns = new Map()) {
    this.#runs = runs;
  }

  async known(): Promise<readonly string[]> {
    return [...this.#runs.keys()];
  }

  async see(uuid: string): Promise<Seen> {
    return this.#runs.get(uuid) ?? { state: "absent" };
  }

  /** Delays the start by `simulated_wait_time` seconds, the parameter that OpenStack's tests use for fake servers. */
  async start({ uuid, run, memory, vcpus, params }: Launch): Promise<Up> {
    const waitMs = 1000 * Number(params["simulated_wait_time"] ?? 0);
    if (waitMs > 0) await sleep(Math.min(waitMs, START_MS_MAX), undefined, { ref: false });
    const up = { state: "up", run, memory, vcpus } as const;
    this.#runs.set(uuid, up);
    return up;
  }

  async ask(uuid: string): Promise<void> {
    const seen = this.#runs.get(uuid);
    if (seen?.state === "up")
      this.#runs.set(uuid, { state: "ended", run: seen.run, well: false, why: "it was asked to end" });
  }

  kill(uuid: string): Promise<void> {
    return this.ask(uuid);
  }

  async end(uuid: string, why: string): Promise<void> {
    const seen = this.#runs.get(uuid);
    if (seen?.state === "up") this.#runs.set(uuid, { state: "ended", run: seen.run, well: true, why });
  }

  async taken(): Promise<number> {
    return 0;
  }

  async limit(uuid: string, { memory, vcpus }: Limits): Promise<boolean> {
    const seen = this.#runs.get(uuid);
    if (seen?.state === "up") this.#runs.set(uuid, { ...seen, memory, vcpus });
    return true;
  }

  async usage(): Promise<readonly []> {
    return [];
  }

  async forget(uuid: string): Promise<void> {
    this.#runs.delete(uuid);
  }

  remove(uuid: string): Promise<void> {
    return this.forget(uuid);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // The fake driver holds no resources.
  }
}
