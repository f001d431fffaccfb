import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import type { Static, TSchema } from "typebox";
import { Value } from "typebox/value";

import { makeFolder } from "#agent/files/make-folder.ts";
import { writeWhole } from "#agent/files/whole-file.ts";

/** Persists the state of running guests, so that it survives an agent restart. */
export class Notes<S extends TSchema> {
  readonly #folder: string;
  readonly #file: string;
  readonly #schema: S;
  readonly #known = new Map<string, Static<S>>();

  /** @param directory Contains one subdirectory per instance, each holding a state file named `file`. */
  constructor(folder: string, file: string, schema: S) {
    this.#folder = folder;
    this.#file = file;
    this.#schema = schema;
  }

  async of(uuid: string): Promise<Static<S> | null> {
    const known = this.#known.get(uuid);
    if (known !== undefined) return known;
    try {
      const text = await readFile(join(this.#folder, uuid, this.#file), "utf8");
      const found = Value.Parse(this.#schema, JSON.parse(text));
      // A concurrent `put` may have cached a newer value during the read.
      if (!this.#known.has(uuid)) this.#known.set(uuid, found);
      return this.#known.get(uuid) ?? null;
    } catch {
      return null;
    }
  }

  /** Skips instances that have no state file. */
  async among(uuids: readonly string[]): Promise<readonly (readonly [uuid: string, note: Static<S>])[]> {
    const found = await Promise.all(uuids.map(async (uuid) => [uuid, await this.of(uuid)] as const));
    return found.flatMap(([uuid, note]) => (note === null ? [] : [[uuid, note] as const]));
  }

  /** Rejects if the instance has no state file. */
  async demand(uuid: string): Promise<Static<S>> {
    const note = await this.of(uuid);
    if (note === null) throw new Error("it does not run here");
    return note;
  }

  async put(uuid: string, note: Static<S>): Promise<void> {
    await makeFolder(join(this.#folder, uuid), 0o700);
    await writeWhole(join(this.#folder, uuid, this.#file), JSON.stringify(note), 0o600);
    this.#known.set(uuid, note);
  }

  async remove(uuid: string): Promise<void> {
    await rm(join(this.#folder, uuid, this.#file), { force: true });
    this.#known.delete(uuid);
  }
}
