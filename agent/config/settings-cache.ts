import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";

import { Value } from "typebox/value";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Log } from "#agent/ports/log.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { AssignedSettings } from "#shared/model/settings.ts";
import { unitOf } from "./setting-traits.ts";

/** In the order of writing, so that a crash enables no feature before its settings are stored. */
const FILES = [
  ["accepted", "cluster-settings.json"],
  ["rejected", "cluster-settings.rejected.json"],
] as const;

/** Exists while the host is in a rehearsal. */
const REHEARSAL_FILE = "rehearsal";

export interface CachedSettings {
  readonly accepted: AssignedSettings;
  /** The units whose rejection disables a feature. */
  readonly rejected: AssignedSettings;
}

/** Returns the settings that stand in for the registry's until it is current. */
export function lastAssigned({ accepted, rejected }: CachedSettings): AssignedSettings {
  const units = new Set(Object.keys(rejected).map(unitOf));
  return {
    ...Object.fromEntries(Object.entries(accepted).filter(([key]) => !units.has(unitOf(key)))),
    ...rejected,
  };
}

/** A copy of the registry's settings on disk, because the agent needs some of them before it can open the registry. */
export class SettingsCache {
  readonly #dataDir: string;
  /** The content of each file that is intact. */
  readonly #stored = new Map<keyof CachedSettings, AssignedSettings>();

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
  }

  get isIntact(): boolean {
    return this.#stored.size === FILES.length;
  }

  async read(log: Log): Promise<CachedSettings> {
    for (const [part, name] of FILES) {
      const path = join(this.#dataDir, name);
      const text = await readFile(path, "utf8").catch((error: unknown) =>
        errorCode(error) === "ENOENT" ? "{}" : "",
      );
      const content = tryParseJson(text);
      if (Value.Check(AssignedSettings, content)) this.#stored.set(part, content);
      else log.warn({ path }, "ignoring a damaged copy of the cluster's settings");
    }
    return { accepted: this.#stored.get("accepted") ?? {}, rejected: this.#stored.get("rejected") ?? {} };
  }

  async readRehearsal(): Promise<boolean> {
    return readFile(join(this.#dataDir, REHEARSAL_FILE)).then(
      () => true,
      () => false,
    );
  }

  /** Returns the problems. */
  async writeRehearsal(isRehearsal: boolean): Promise<string[]> {
    const path = join(this.#dataDir, REHEARSAL_FILE);
    return (isRehearsal ? writeFileAtomic(path, "", 0o600) : rm(path, { force: true })).then(
      () => [],
      (error: unknown) => [`cannot write ${path}: ${errorMessage(error)}`],
    );
  }

  /** Writes what has changed, and returns the problems. */
  async write(settings: CachedSettings): Promise<string[]> {
    for (const [part, name] of FILES) {
      if (isDeepStrictEqual(settings[part], this.#stored.get(part))) continue;
      const path = join(this.#dataDir, name);
      try {
        await writeFileAtomic(path, JSON.stringify(settings[part]), 0o600);
      } catch (error) {
        return [`cannot write ${path}: ${errorMessage(error)}`];
      }
      this.#stored.set(part, settings[part]);
    }
    return [];
  }
}
