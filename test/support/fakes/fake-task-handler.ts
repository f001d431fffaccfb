import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Names of the resources created on a host. They survive agent restarts. */
export type HostResources = Set<string>;

/**
 * A task handler that idempotently creates named resources: `{"thing": "disk 1"}`. With `"holds": true` the task blocks
 * until `release` or an abort. With `"fails": true` it fails.
 */
export class FakeWork implements TaskHandler {
  readonly name = "make";
  readonly resources: HostResources;
  /** Callbacks that release the blocked tasks. */
  readonly held = new Set<() => void>();

  constructor(resources: HostResources = new Set()) {
    this.resources = resources;
  }

  async execute({ params, signal, appendLog }: HostTask): Promise<unknown> {
    const thing = String(params["thing"]);
    if (params["fails"] === true)
      throw new AppError("change_refused", { what: `make ${thing}`, reason: "there is no room" });
    appendLog(`making ${thing}`);
    signal.throwIfAborted();
    if (params["holds"] === true) await this.#released(signal);
    signal.throwIfAborted();
    // Creating a resource that already exists succeeds.
    this.resources.add(thing);
    return { thing };
  }

  release(): void {
    for (const free of this.held) free();
    this.held.clear();
  }

  #released(signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const free = (): void => resolve();
      this.held.add(free);
      signal.addEventListener(
        "abort",
        () => {
          this.held.delete(free);
          reject(signal.reason as Error);
        },
        { once: true },
      );
    });
  }
}
