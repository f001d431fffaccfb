import { setTimeout as sleep } from "node:timers/promises";

import type { Driver, LaunchSpec, Limits, DriverStatus, RunningStatus } from "./driver-interface.ts";

/** A host's simulated instances. The map outlives the agent. */
export type FakeRuns = Map<string, DriverStatus>;

const START_MS_MAX = 60_000;

/** Simulates instances without running anything, for trial clusters and tests with thousands of instances. */
export class FakeDriver implements Driver {
  readonly kind = "fake";
  readonly #runs: FakeRuns;

  constructor(runs: FakeRuns = new Map()) {
    this.#runs = runs;
  }

  async list(): Promise<readonly string[]> {
    return [...this.#runs.keys()];
  }

  async inspect(uuid: string): Promise<DriverStatus> {
    return this.#runs.get(uuid) ?? { state: "absent" };
  }

  /** Delays the start by `simulated_wait_time` seconds, the parameter that OpenStack's tests use for fake servers. */
  async start({ uuid, run, memory, vcpus, params, delivery }: LaunchSpec): Promise<RunningStatus> {
    const waitMs = 1000 * Number(params["simulated_wait_time"] ?? 0);
    if (waitMs > 0) await sleep(Math.min(waitMs, START_MS_MAX), undefined, { ref: false });
    const up = { state: "up", run, memory, vcpus, ...(delivery && { delivery }) } as const;
    this.#runs.set(uuid, up);
    return up;
  }

  async requestStop(uuid: string): Promise<void> {
    const status = this.#runs.get(uuid);
    if (status?.state === "up")
      this.#runs.set(uuid, { state: "ended", run: status.run, well: false, why: "stopped on request" });
  }

  kill(uuid: string): Promise<void> {
    return this.requestStop(uuid);
  }

  async killAndKeepStopped(uuid: string, why: string): Promise<void> {
    const status = this.#runs.get(uuid);
    if (status?.state === "up") this.#runs.set(uuid, { state: "ended", run: status.run, well: true, why });
  }

  async diskUsageBytes(): Promise<number> {
    return 0;
  }

  async setLimits(uuid: string, { memory, vcpus }: Limits): Promise<boolean> {
    const status = this.#runs.get(uuid);
    if (status?.state === "up") this.#runs.set(uuid, { ...status, memory, vcpus });
    return true;
  }

  async usage(): Promise<readonly []> {
    return [];
  }

  async clearState(uuid: string): Promise<void> {
    this.#runs.delete(uuid);
  }

  remove(uuid: string): Promise<void> {
    return this.clearState(uuid);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // The fake driver holds no resources.
  }
}
