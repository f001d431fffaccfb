import { raceAbort } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { timeOfId } from "#shared/registry/queries/backup-ids.ts";

/** More objects than this take several requests to list. */
const PAGE_OBJECTS = 1000;
const LARGE_SCAN_INTERVAL_MS = 600_000;
const SCAN_MS_MAX = 600_000;

export interface ListedObject {
  /** The object key without the store's prefix. */
  readonly name: string;
  readonly atMs: number;
  readonly bytes: number;
  readonly etag: string;
  readonly storageClass: string;
}

type Objects = ReadonlyMap<string, ListedObject>;

interface Deps {
  readonly clock: Pick<Clock, "now">;
  readonly listObjects: (prefix: string, signal: AbortSignal) => Promise<readonly ListedObject[]>;
}

/** Lists the objects of a store's backups: for each listing while they fit into one page, otherwise in the background. */
export class S3Inventory {
  readonly #deps: Deps;
  #last: { readonly objects: Objects; readonly atMs: number } | null = null;
  #scanning: Promise<Objects> | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns objects by name. Those of a large store may be ten minutes and one call old. */
  async objectsOf(directories: readonly string[], signal: AbortSignal): Promise<Objects> {
    // The directories of other programs and other kinds may be huge, but they do not begin with a year.
    const ids = directories.filter((id) => timeOfId(id) !== null).toSorted();
    if (ids.length === 0) return new Map();
    const last = this.#last;
    if (last === null || last.objects.size <= PAGE_OBJECTS) return raceAbort(this.#scan(ids), signal);
    if (Math.abs(this.#deps.clock.now() - last.atMs) >= LARGE_SCAN_INTERVAL_MS) void this.#scan(ids);
    return last.objects;
  }

  /** Joins the running scan, if any. It outlives a caller's deadline, so that a large store's completes at all. */
  #scan(sortedIds: readonly string[]): Promise<Objects> {
    if (this.#scanning !== null) return this.#scanning;
    const [first = "", last = ""] = [sortedIds[0], sortedIds.at(-1)];
    const differsAt = first.split("").findIndex((letter, i) => letter !== last[i]);
    const prefix = differsAt === -1 ? first : first.slice(0, differsAt);
    // Forged ids of other millennia must not widen the scan to the whole bucket.
    const listing = this.#deps.listObjects(prefix || "2", AbortSignal.timeout(SCAN_MS_MAX));
    const scanning = listing.then((listed) => {
      const objects = new Map(listed.map((one) => [one.name, one]));
      this.#last = { objects, atMs: this.#deps.clock.now() };
      return objects;
    });
    this.#scanning = scanning;
    void Promise.allSettled([scanning]).then(() => (this.#scanning = null));
    return scanning;
  }
}
