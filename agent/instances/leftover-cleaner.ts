// oxlint-disable-next-line no-restricted-imports -- uses no instance's directory
import { readdir, rm } from "node:fs/promises";
import { join } from "node:path";

import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import { FENCE_DIRECTORY } from "./leases.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";

const READ_BARRIER_TIMEOUT_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: Pick<Transport, "self">;
  readonly storage: InstanceStorage;
  readonly hasReconciler: (uuid: string) => boolean;
}

/** Removes instance files that no reconciler is responsible for. */
export class LeftoverCleaner {
  readonly #deps: Deps;
  readonly #outputDirectory: string;
  /** UUIDs of instances whose disks were being received when the previous agent run ended. */
  #leftovers: readonly string[] = [];
  #hasRemovedOrphanedOutput = false;

  constructor(deps: Deps, outputDirectory: string) {
    this.#deps = deps;
    this.#outputDirectory = outputDirectory;
  }

  /** Finds disks left partially received by the previous agent run. Call before any new transfer starts. */
  async scan(): Promise<void> {
    this.#leftovers = await this.#deps.storage.listArriving();
  }

  /** Removes leftover instance disks and output. Never rejects: without quorum, that is left to a later call. */
  async clean(): Promise<void> {
    await this.#removeAbandonedTransfers().catch(() => undefined);
    await this.#removeOrphanedOutput().catch(() => undefined);
    await this.#deps.storage.prune().catch(() => undefined);
  }

  /** Removes partially received disks whose instance has moved elsewhere or whose job has ended. */
  async #removeAbandonedTransfers(): Promise<void> {
    const { registry } = this.#deps;
    if (this.#leftovers.length === 0) return;
    await registry.readBarrier({ timeoutMs: READ_BARRIER_TIMEOUT_MS });
    const { state } = registry;
    const awaited = JSON.stringify(liveJobs(state).map(awaitedStep));
    const isExpected = (uuid: string): boolean =>
      awaited.includes(uuid) || (state.instances.get(uuid)?.source ?? null) !== null;
    for (const uuid of this.#leftovers) if (!isExpected(uuid)) await this.#deps.storage.discardArriving(uuid);
    this.#leftovers = this.#leftovers.filter(isExpected);
  }

  /** Removes the output of instances that were deleted or moved while this agent could not clean up. */
  async #removeOrphanedOutput(): Promise<void> {
    const { registry } = this.#deps;
    if (this.#hasRemovedOrphanedOutput || registry.state.cluster === null) return;
    const entries = await readdir(this.#outputDirectory, { withFileTypes: true });
    const directories = entries.filter((entry) => entry.isDirectory() && entry.name !== FENCE_DIRECTORY);
    const storedUuids = new Set(await this.#deps.storage.list());
    await registry.readBarrier({ timeoutMs: READ_BARRIER_TIMEOUT_MS });
    const { self } = this.#deps.transport;
    for (const { name: uuid } of directories) {
      const { host = null, former = null, source = null } = registry.state.instances.get(uuid) ?? {};
      const isHere =
        [host, former, source].includes(self) || this.#deps.hasReconciler(uuid) || storedUuids.has(uuid);
      if (!isHere) await rm(join(this.#outputDirectory, uuid), { recursive: true, force: true });
    }
    this.#hasRemovedOrphanedOutput = true;
  }
}
