import { dirname } from "node:path";

import type { Machine, FilesystemSpace } from "#agent/host/inventory/system-reader.ts";
import {
  isRotational,
  mountOf,
  parseMountInfo,
  underlyingMount,
  type Mount,
} from "#agent/host/inventory/mounts.ts";
import { Probe } from "#agent/host/inventory/cached-deadline-reader.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { StoragePaths } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import type { StoragePath } from "#shared/model/host-facts.ts";

/**
 * Probing stops once this many mounts hang: each permanently occupies one of the pool's four threads, which the Raft
 * log also needs.
 */
const HUNG_MOUNTS_MAX = 2;

type Measured = Pick<StoragePath, "size" | "free" | "filesystem" | "device" | "mount_point" | "rotational">;

const UNMEASURED: Measured = {
  size: null,
  free: null,
  filesystem: null,
  device: null,
  mount_point: null,
  rotational: null,
};

type Deps = { readonly clock: Clock; readonly log: Log; readonly machine: Machine };

/** Measures the storage directories. Uses one probe per mount, so a dead mount cannot delay or hide the others. */
export class StorageProbe {
  readonly #deps: Deps;
  readonly #byMount = new Map<string, Probe<ReadonlyMap<string, Measured>>>();
  paths: StoragePaths;
  #mounts: readonly Mount[] = [];
  #stale = true;

  constructor(deps: Deps, options: { readonly paths: StoragePaths }) {
    this.#deps = deps;
    this.paths = options.paths;
  }

  get stale(): boolean {
    return this.#stale;
  }

  /** The latest disk space measurements; fields are null for a storage directory that was never measured. */
  get value(): StoragePath[] {
    return this.#directories().map(({ kind, path }) => {
      const measured = this.#byMount.get(this.#keyOf(path))?.value.get(path);
      return { kind, path, ...(measured ?? UNMEASURED) };
    });
  }

  /** Measures all storage directories. Resolves in about `deadlineMs` even if mounts hang; never rejects. */
  async run(deadlineMs: number): Promise<void> {
    const text = await this.#deps.machine.text("/proc/self/mountinfo");
    if (text !== null) this.#mounts = parseMountInfo(text);
    // Pick the mount by the literal path. Resolving symlinks can hang, so it happens inside the probe.
    const mountPoints = new Set(this.#directories().map(({ path }) => this.#keyOf(path)));
    for (const [key, probe] of this.#byMount) {
      if (!mountPoints.has(key) && !probe.running) this.#byMount.delete(key);
    }
    // Probe the mounts sequentially so that a stall ties up few threads; the probes share the deadline.
    let stale = false;
    for (const key of mountPoints) {
      const probe = this.#probe(key);
      const hung = [...this.#byMount.values()].filter((other) => other !== probe && other.running).length;
      if (hung < HUNG_MOUNTS_MAX) await probe.run(deadlineMs / HUNG_MOUNTS_MAX);
      stale ||= hung >= HUNG_MOUNTS_MAX || probe.stale;
    }
    this.#stale = stale;
  }

  #directories(): readonly { readonly kind: StoragePath["kind"]; readonly path: string }[] {
    const { persistent, ephemeral, bigstore } = this.paths;
    return [
      { kind: "persistent", path: persistent },
      { kind: "ephemeral", path: ephemeral },
      ...(bigstore === null ? [] : [{ kind: "bigstore", path: bigstore } as const]),
    ];
  }

  #keyOf(path: string): string {
    return mountOf(path, this.#mounts)?.mountPoint ?? "/";
  }

  #probe(key: string): Probe<ReadonlyMap<string, Measured>> {
    const existing = this.#byMount.get(key);
    if (existing !== undefined) return existing;
    const read = async (): Promise<ReadonlyMap<string, Measured>> => {
      const found = new Map<string, Measured>();
      for (const { path } of this.#directories()) {
        if (this.#keyOf(path) === key) found.set(path, await this.#measure(path));
      }
      return found;
    };
    const probe = new Probe(this.#deps, {
      name: `storage ${key}`,
      fallback: new Map<string, Measured>(),
      read,
    });
    this.#byMount.set(key, probe);
    return probe;
  }

  async #measure(path: string): Promise<Measured> {
    const real = await nearestExistingRealPath(this.#deps.machine, path);
    const space: FilesystemSpace = await this.#deps.machine.space(real);
    const seen = mountOf(real, this.#mounts);
    if (seen === null) return { ...UNMEASURED, ...space };
    const mount = underlyingMount(seen, this.#mounts);
    return {
      size: space.size,
      free: space.free,
      filesystem: mount.filesystem,
      device: mount.source,
      mount_point: mount.mountPoint,
      rotational: await isRotational(this.#deps.machine, mount),
    };
  }
}

async function nearestExistingRealPath(machine: Machine, path: string): Promise<string> {
  for (let at = path; at !== dirname(at); at = dirname(at)) {
    try {
      return await machine.realPath(at);
    } catch {
      // The storage path is missing or inaccessible: try its parent directory.
    }
  }
  return "/";
}
