import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import type { Static, TSchema } from "typebox";
import { Value } from "typebox/value";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";

/** Persists the state of running guests, so that it survives an agent restart. */
export class GuestStateFiles<S extends TSchema> {
  readonly #directory: string;
  readonly #file: string;
  readonly #schema: S;
  readonly #cache = new Map<string, Static<S>>();

  /** @param directory Contains one subdirectory per instance, each holding a state file named `file`. */
  constructor(directory: string, file: string, schema: S) {
    this.#directory = directory;
    this.#file = file;
    this.#schema = schema;
  }

  async get(uuid: string): Promise<Static<S> | null> {
    const cached = this.#cache.get(uuid);
    if (cached !== undefined) return cached;
    try {
      const text = await readFile(join(this.#directory, uuid, this.#file), "utf8");
      const found = Value.Parse(this.#schema, JSON.parse(text));
      // A concurrent write may have cached a newer guest state while the file was being read.
      if (!this.#cache.has(uuid)) this.#cache.set(uuid, found);
      return this.#cache.get(uuid) ?? null;
    } catch {
      return null;
    }
  }

  async getMany(uuids: readonly string[]): Promise<readonly (readonly [uuid: string, state: Static<S>])[]> {
    const found = await Promise.all(uuids.map(async (uuid) => [uuid, await this.get(uuid)] as const));
    return found.flatMap(([uuid, state]) => (state === null ? [] : [[uuid, state] as const]));
  }

  async require(uuid: string): Promise<Static<S>> {
    const state = await this.get(uuid);
    if (state === null) throw new Error("the instance is not running on this host");
    return state;
  }

  async put(uuid: string, state: Static<S>): Promise<void> {
    await makeDirectory(join(this.#directory, uuid), 0o700);
    await writeFileAtomic(join(this.#directory, uuid, this.#file), JSON.stringify(state), 0o600);
    this.#cache.set(uuid, state);
  }

  async remove(uuid: string): Promise<void> {
    await rm(join(this.#directory, uuid, this.#file), { force: true });
    this.#cache.delete(uuid);
  }
}
