import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { endOfWait } from "#shared/registry/queries/awaited-data.ts";
import { endedWaits } from "#shared/registry/queries/held-workloads.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

const INTERVAL_MS = 500;
const WAITS_PER_RUN_MAX = 200;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "state">;
  readonly log: Log;
}

/** Ends the waits of a recovery whose data is back. That wakes the instance's host, and no later outage holds it. */
export class DataWaitController implements Controller {
  readonly #deps: Deps;
  #notBeforeMs = 0;
  #isSubmitting = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  run({ state, nowMs }: Pick<ControllerView, "state" | "nowMs">): void {
    if (this.#isSubmitting || nowMs < this.#notBeforeMs) return;
    this.#notBeforeMs = nowMs + INTERVAL_MS;
    const ended = endedWaits(state).slice(0, WAITS_PER_RUN_MAX);
    if (ended.length > 0) void this.#end(ended);
  }

  reset(): void {
    this.#notBeforeMs = 0;
  }

  /** Never rejects: a later run retries. */
  async #end(instances: readonly Instance[]): Promise<void> {
    const { registry, log } = this.#deps;
    const end = (instance: Instance) => {
      const { uuid: id } = instance;
      const expect = { topic: "instances", id, version: versionOf(registry.state, "instances", id) } as const;
      return registry.submit(endOfWait(instance), { by: "agent", expect });
    };
    this.#isSubmitting = true;
    await Promise.all(instances.map(end)).catch((err: unknown) =>
      log.warn({ err }, "failed to record that the data of instances is back"),
    );
    this.#isSubmitting = false;
  }
}
