import { dirname } from "node:path";
import { isDeepStrictEqual } from "node:util";

import type { Static, TObject } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

export async function readIfExists(path: string): Promise<string | null> {
  try {
    return await WorkloadPath.entry(path).readText();
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw error;
  }
}

/** Where a state file's text is kept. */
export interface StateStorage {
  /** Returns null if the file does not exist. */
  read(path: string): Promise<string | null>;
  /** Replaces the file atomically and durably. */
  write(path: string, text: string): Promise<void>;
}

const FILE_SYSTEM: StateStorage = {
  read: readIfExists,
  async write(path, text) {
    await makeDirectory(dirname(path), 0o700);
    await writeFileAtomic(path, text, 0o600);
  },
};

/** Persists a database's local state as JSON, readable only by the agent because it may hold passwords. */
export class StateFile<S extends TObject> {
  readonly #path: string;
  readonly #storage: StateStorage;
  readonly #schema: S;
  readonly #defaults: Readonly<Static<S>>;
  #current: Readonly<Static<S>> | null = null;
  #stored: Readonly<Static<S>> | null = null;
  #loading: Promise<Readonly<Static<S>>> | null = null;
  #pendingSave: Promise<void> = Promise.resolve();

  /** @param defaults The state to use while the state file does not exist, and for fields that it lacks. */
  constructor(
    path: string,
    { schema, defaults }: { readonly schema: S; readonly defaults: Readonly<Static<S>> },
    storage = FILE_SYSTEM,
  ) {
    this.#path = path;
    this.#storage = storage;
    this.#schema = schema;
    this.#defaults = defaults;
  }

  /** Returns a database's local state. If its file is unreadable, rejects without revealing any of the content. */
  async read(): Promise<Readonly<Static<S>>> {
    if (this.#current !== null) return this.#current;
    // Concurrent readers share one load, so that they continue in the order of their calls.
    const loaded = await (this.#loading ??= this.#load().finally(() => (this.#loading = null)));
    // A concurrent update may have set the state while its file was being read.
    this.#current ??= loaded;
    return this.#current;
  }

  /**
   * Updates the state and resolves once it is on disk. Reads see the new state immediately.
   *
   * @param changes May be a function of the current state, to be safe against concurrent updates.
   */
  async change(
    changes: Partial<Static<S>> | ((current: Readonly<Static<S>>) => Partial<Static<S>>),
  ): Promise<void> {
    const first = await this.read();
    const current = this.#current ?? first;
    this.#current = { ...current, ...(typeof changes === "function" ? changes(current) : changes) };
    // Writes of the state file are serialized, and each saves the latest state.
    this.#pendingSave = this.#pendingSave.catch(() => {}).then(() => this.#save());
    await this.#pendingSave;
  }

  async flushed(): Promise<void> {
    await this.#pendingSave.catch(() => {});
  }

  async #save(): Promise<void> {
    const current = this.#current;
    if (isDeepStrictEqual(current, this.#stored)) return;
    await this.#storage.write(this.#path, `${JSON.stringify(current)}\n`);
    this.#stored = current;
  }

  async #load(): Promise<Readonly<Static<S>>> {
    const text = await this.#storage.read(this.#path);
    if (text === null) return this.#defaults;
    try {
      const stored: unknown = JSON.parse(text);
      const current = Value.Parse(this.#schema, { ...this.#defaults, ...(stored as object) });
      this.#stored = current;
      return current;
    } catch {
      throw new Error(`${this.#path} is damaged`);
    }
  }
}
