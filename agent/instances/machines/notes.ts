import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { makeFolder } from "#agent/files/make-folder.ts";
import { writeWhole } from "#agent/files/whole-file.ts";
import { Machine } from "#shared/instances/machine.ts";
import { MigrationPart } from "#shared/instances/migration.ts";

const FILE = "machine.json";

const Note = Type.Object({
  machine: Machine,
  /** Where its QEMU works. */
  home: Type.String(),
  migration: Type.Optional(MigrationPart),
});
export type Note = Readonly<Static<typeof Note>>;

/** What the next life of the agent has to know of the machines that run. */
export class Notes {
  readonly #folder: string;
  readonly #known = new Map<string, Note>();

  /** @param folder has one for each instance */
  constructor(folder: string) {
    this.#folder = folder;
  }

  async of(uuid: string): Promise<Note | null> {
    const known = this.#known.get(uuid);
    if (known !== undefined) return known;
    try {
      const found = Value.Parse(Note, JSON.parse(await readFile(join(this.#folder, uuid, FILE), "utf8")));
      // It may have been written meanwhile.
      if (!this.#known.has(uuid)) this.#known.set(uuid, found);
      return this.#known.get(uuid) ?? null;
    } catch {
      return null;
    }
  }

  /** Rejects when there is none. */
  async demand(uuid: string): Promise<Note> {
    const note = await this.of(uuid);
    if (note === null) throw new Error("it does not run here");
    return note;
  }

  async put(uuid: string, note: Note): Promise<void> {
    await makeFolder(join(this.#folder, uuid), 0o700);
    await writeWhole(join(this.#folder, uuid, FILE), JSON.stringify(note), 0o600);
    this.#known.set(uuid, note);
  }

  async remove(uuid: string): Promise<void> {
    await rm(join(this.#folder, uuid, FILE), { force: true });
    this.#known.delete(uuid);
  }
}
