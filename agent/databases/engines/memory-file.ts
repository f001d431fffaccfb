import { dirname } from "node:path";
import { isDeepStrictEqual } from "node:util";

import type { Static, TObject } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import { writeWhole } from "#agent/files/whole-file.ts";
import { errorCode } from "#shared/lib/error-code.ts";

/** What the agent must know of a database after a restart, as one record in a file that only the agent may read: it may hold passwords. */
export class MemoryFile<S extends TObject> {
  readonly #path: string;
  readonly #schema: S;
  readonly #nothing: Readonly<Static<S>>;
  #known: Readonly<Static<S>> | null = null;
  /** The last record that was written. */
  #stored: Readonly<Static<S>> | null = null;
  #saved: Promise<void> = Promise.resolve();

  /** @param nothing what is known as long as there is no file, and of fields that it lacks */
  constructor(
    path: string,
    { schema, nothing }: { readonly schema: S; readonly nothing: Readonly<Static<S>> },
  ) {
    this.#path = path;
    this.#schema = schema;
    this.#nothing = nothing;
  }

  /** Rejects when the file cannot be read, without a word of what is in it. */
  async read(): Promise<Readonly<Static<S>>> {
    if (this.#known !== null) return this.#known;
    const loaded = await this.#load();
    // It may have been changed meanwhile.
    this.#known ??= loaded;
    return this.#known;
  }

  /** Resolves once it is on the disk. What is read meanwhile is new already. @param changes may be made of what is known then: others may change it, too */
  async change(
    changes: Partial<Static<S>> | ((known: Readonly<Static<S>>) => Partial<Static<S>>),
  ): Promise<void> {
    const first = await this.read();
    const known = this.#known ?? first;
    this.#known = { ...known, ...(typeof changes === "function" ? changes(known) : changes) };
    // One after the other, and each as new as can be.
    this.#saved = this.#saved.catch(() => {}).then(() => this.#save());
    await this.#saved;
  }

  /** Resolves once no change is on its way to the disk any more. */
  async written(): Promise<void> {
    await this.#saved.catch(() => {});
  }

  async #save(): Promise<void> {
    const known = this.#known;
    if (isDeepStrictEqual(known, this.#stored)) return;
    await makeFolder(dirname(this.#path), 0o700);
    await writeWhole(this.#path, `${JSON.stringify(known)}\n`, 0o600);
    this.#stored = known;
  }

  async #load(): Promise<Readonly<Static<S>>> {
    const text = await WorkloadPath.entry(this.#path)
      .readText()
      .catch((error: unknown) => {
        if (errorCode(error) === "ENOENT") return null;
        throw error;
      });
    if (text === null) return this.#nothing;
    try {
      const stored: unknown = JSON.parse(text);
      const known = Value.Parse(this.#schema, { ...this.#nothing, ...(stored as object) });
      this.#stored = known;
      return known;
    } catch {
      throw new Error(`${this.#path} is damaged`);
    }
  }
}
