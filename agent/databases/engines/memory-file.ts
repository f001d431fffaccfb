import { dirname } from "node:path";
import { isDeepStrictEqual } from "node:util";

import type { Static, TObject } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import { writeWhole } from "#agent/files/whole-file.ts";
import { errorCode } from "#shared/lib/error-code.ts";

/**
 * Persists the agent's state for a database as one JSON record. Only the agent can read the file, because it may hold
 * passwords.
 */
export class MemoryFile<S extends TObject> {
  readonly #path: string;
  readonly #schema: S;
  readonly #nothing: Readonly<Static<S>>;
  #known: Readonly<Static<S>> | null = null;
  /** The last record that was written. */
  #stored: Readonly<Static<S>> | null = null;
  #saved: Promise<void> = Promise.resolve();

  /** @param defaults Used while the file does not exist, and for fields that it lacks. */
  constructor(
    path: string,
    { schema, nothing }: { readonly schema: S; readonly nothing: Readonly<Static<S>> },
  ) {
    this.#path = path;
    this.#schema = schema;
    this.#nothing = nothing;
  }

  /** Returns the state. If the file is unreadable, rejects with an error that reveals none of its content. */
  async read(): Promise<Readonly<Static<S>>> {
    if (this.#known !== null) return this.#known;
    const loaded = await this.#load();
    // A concurrent update may have set the state during the load.
    this.#known ??= loaded;
    return this.#known;
  }

  /**
   * Updates the state and resolves once it is on disk. Reads see the new state immediately.
   *
   * @param changes May be a function of the current state, to be safe against concurrent updates.
   */
  async change(
    changes: Partial<Static<S>> | ((known: Readonly<Static<S>>) => Partial<Static<S>>),
  ): Promise<void> {
    const first = await this.read();
    const known = this.#known ?? first;
    this.#known = { ...known, ...(typeof changes === "function" ? changes(known) : changes) };
    // Saves are serialized, and each writes the latest state.
    this.#saved = this.#saved.catch(() => {}).then(() => this.#save());
    await this.#saved;
  }

  /** Resolves once all pending writes have finished. */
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
