import { basename } from "node:path";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { directorySizeBytes } from "#agent/lib/directory-size.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { LeftoverListing, LeftoverPaths } from "#agent/ports/leftovers.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { DELETE_LEFTOVER_TASK, LeftoverDirectory, LeftoverKey } from "#shared/model/leftovers.ts";
import { backupsOfDeleted, type DataBackup } from "#shared/registry/queries/deleted-subjects.ts";

const RESPONSE_MS_MAX = 4000;
/** A host lists only this many of the largest, so that they fit into one response. */
const LISTED_MAX = 1000;

const LIST = defineRpc("leftovers.list", "bulk", {
  response: Type.Array(LeftoverDirectory, { maxItems: LISTED_MAX }),
});

interface Store {
  list(signal: AbortSignal): Promise<readonly DataBackup[]>;
  remove(id: string, signal: AbortSignal): Promise<void>;
}

type Measured = LeftoverDirectory & { readonly path: string };

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly clock: Clock;
  readonly directories: Readonly<Record<"former" | "export", LeftoverPaths>>;
  readonly openStore: (kind: "database" | "instance") => Promise<Store>;
}

/** Lists the leftover directories of hosts, and deletes the leftovers that this host can reach. */
export class HostLeftovers implements LeftoverListing {
  readonly #deps: Deps;
  /** A leftover does not change, so each is measured once. */
  #measured: readonly Measured[] = [];
  /** Shared by all callers, so that a hung share collects no further scans. */
  #scanning: Promise<readonly Measured[]> | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    LIST.handle(deps.transport, () => this.#listOwn());
  }

  get taskHandler(): TaskHandler {
    return {
      name: DELETE_LEFTOVER_TASK,
      execute: (task) => refusingOnError("delete the leftover", task.signal, () => this.#delete(task)),
    };
  }

  on(host: MemberId): Promise<readonly LeftoverDirectory[] | null> {
    const { transport, clock } = this.#deps;
    const listing =
      host === transport.self
        ? raceTimeout(clock, RESPONSE_MS_MAX, this.#listOwn(), () => null)
        : LIST.call(transport, host, {}, { timeoutMs: RESPONSE_MS_MAX });
    return listing.catch(() => null);
  }

  async #listOwn(): Promise<LeftoverDirectory[]> {
    this.#scanning ??= this.#scan().finally(() => (this.#scanning = null));
    const largestFirst = (await this.#scanning).toSorted((a, b) => b.bytes - a.bytes);
    return largestFirst.slice(0, LISTED_MAX).map(({ path: _path, ...directory }) => directory);
  }

  async #scan(): Promise<readonly Measured[]> {
    const known = new Map(this.#measured.map((one) => [`${one.at} ${one.path}`, one.bytes]));
    const found = [];
    for (const kind of ["former", "export"] as const)
      for (const path of await this.#deps.directories[kind].leftoverPaths()) {
        const at = await writtenAt(path);
        if (at === null) continue;
        const bytes = known.get(`${at} ${path}`) ?? (await directorySizeBytes(path));
        found.push({ kind, name: basename(path), at, bytes, path });
      }
    return (this.#measured = found);
  }

  /** The task's parameters only select among what this host itself counts as a leftover. */
  async #delete({ params, signal }: HostTask): Promise<null> {
    const { registry, directories, openStore } = this.#deps;
    const { kind, name, at } = Value.Parse(LeftoverKey, params);
    if (kind === "database" || kind === "instance" || kind === "volume") {
      const store = await openStore(kind === "volume" ? "instance" : kind);
      const backups = backupsOfDeleted(registry.state, await store.list(signal)).get(name) ?? [];
      // The newest backup goes last, so that an interruption leaves the one that was listed.
      for (const backup of backups.toSorted((a, b) => a.at - b.at))
        if (backup.at <= at) await store.remove(backup.id, signal);
      return null;
    }
    const path = (await directories[kind].leftoverPaths()).find((one) => basename(one) === name);
    if (path === undefined) return null;
    if ((await writtenAt(path)) !== at) throw new Error(`${path} has changed since it was listed`);
    await WorkloadPath.entry(path).remove();
    await directories[kind].onDeleted?.();
    return null;
  }
}

/** Returns a directory's modification time, or null if the path is none, such as a link. */
async function writtenAt(path: string): Promise<number | null> {
  const found = await WorkloadPath.entry(path).stat();
  return found?.isDirectory() === true ? Math.floor(found.mtimeMs) : null;
}
