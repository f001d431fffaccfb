import { Type } from "typebox";

import { parseOrBadRequest, requireInstance } from "#agent/instances/path-component-validation.ts";
import { ARRIVING_SUFFIX, type InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { RetainedFileListing } from "#agent/ports/instances.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { RESTORE_RETAINED_TASK, RestoreRetainedParams } from "#shared/instances/retained-file-plans.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { RetainedFiles, retainedEntryOf } from "#shared/model/retained-files.ts";
import type { DiskTransfers } from "./disk-transfers.ts";

const RESPONSE_MS_MAX = 4000;
/** A host lists only this many of the newest, so that they fit into one response. */
const LISTED_MAX = 1000;

const LIST = defineRpc("instances.retained", "bulk", {
  request: Type.Object({ match: Type.Union([Type.String(), Type.Null()]) }),
  response: Type.Array(RetainedFiles, { maxItems: LISTED_MAX }),
});

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly clock: Clock;
  readonly storage: Pick<InstanceStorage, "directoryOf" | "listRetained" | "replaceFiles">;
  readonly transfers: Pick<DiskTransfers, "download">;
  /** Keeps an instance stopped while its disks are replaced; see `holdToReplace`. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
  readonly ownerOf: (image: string) => Promise<SystemUser | null>;
}

/** Lists the files that hosts have retained, and copies them into this host's instances. */
export class MeshRetainedFiles implements RetainedFileListing {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
    LIST.handle(deps.transport, ({ match }) => this.#listOwn(match));
  }

  get taskHandler(): TaskHandler {
    return {
      name: RESTORE_RETAINED_TASK,
      execute: (task) =>
        refusingOnError("restore the retained files", task.signal, () => this.#restore(task)),
    };
  }

  on(host: MemberId, match: string | null): Promise<readonly RetainedFiles[] | null> {
    const { transport, clock } = this.#deps;
    const listing =
      host === transport.self
        ? raceTimeout(clock, RESPONSE_MS_MAX, this.#listOwn(match), () => null)
        : LIST.call(transport, host, { match }, { timeoutMs: RESPONSE_MS_MAX });
    return listing.catch(() => null);
  }

  async #listOwn(match: string | null): Promise<RetainedFiles[]> {
    return (await this.#deps.storage.listRetained())
      .filter(
        ({ id, instance }) =>
          match === null || match === id || match.toLowerCase() === instance.toLowerCase(),
      )
      .toSorted((a, b) => b.at - a.at)
      .slice(0, LISTED_MAX);
  }

  /** The instance runs until the copy is complete. */
  async #restore({ params, signal, appendLog }: HostTask): Promise<null> {
    const { registry, storage, transfers, hold, ownerOf } = this.#deps;
    const { uuid, retained, from, ...parts } = parseOrBadRequest(RestoreRetainedParams, params);
    const instance = requireInstance(registry, uuid);
    const arriving = `${storage.directoryOf(instance)}${ARRIVING_SUFFIX}`;
    await using cleanup = new AsyncDisposableStack();
    cleanup.defer(() => WorkloadPath.entry(arriving).remove());
    const arrival = { into: arriving, disks: instance.disks, owner: await ownerOf(instance.system), signal };
    await transfers.download({ kind: "retained", of: retained }, from, arrival);
    using _held = await hold(uuid, signal);
    // The log index makes the name of the retired files unique.
    const replaced = { ...requireInstance(registry, uuid), installed: registry.state.index };
    await storage.replaceFiles(replaced, arriving, parts);
    appendLog(`The replaced files are retained as ${retainedEntryOf(replaced)}, except LVM volumes.`);
    return null;
  }
}
