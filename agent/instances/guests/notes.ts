import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import type { Static, TSchema } from "typebox";
import { Value } from "typebox/value";

import { makeFolder } from "#agent/files/make-folder.ts";
import { writeWhole } from "#agent/files/whole-file.ts";

/** What the next life of the agent has to know of the guests that run. */
export class Notes<S extends TSchema> {
  readonly #folder: string;
  readonly #file: string;
  readonly #schema: S;
  readonly #known = new Map<string, Static<S>>();

  /** @param folder has one for each instance, with such a file in it */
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
      // It may have been written meanwhile.
      if (!this.#known.has(uuid)) this.#known.set(uuid, found);
      return this.#known.get(uuid) ?? null;
    } catch {
      return null;
    }
  }

  /** Those of these that have one. */
  async among(uuids: readonly string[]): Promise<readonly (readonly [uuid: string, note: Static<S>])[]> {
    const found = await Promise.all(uuids.map(async (uuid) => [uuid, await this.of(uuid)] as const));
    return found.flatMap(([uuid, note]) => (note === null ? [] : [[uuid, note] as const]));
  }

  /** Rejects when there is none. */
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
