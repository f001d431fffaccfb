import { existsSync } from "node:fs";
import { chmod, mkdir, open, readdir, rm, stat } from "node:fs/promises";
import { join } from "node:path";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Log } from "#agent/ports/log.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { decodeTextFile } from "#shared/lib/decode-text.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { LoginKey } from "./database-login-cipher.ts";

const EXTENSION = ".key";
const MODE = 0o600;
const GROUP_OTHER_BITS = 0o077;
/** Maximum size of a key file, allowing for characters added by an editor or by copying. */
const FILE_BYTES_MAX = 1024;
/** Maximum login encryption keys per host. The key rotates when a host leaves; old keys decrypt old backups. */
const KEYS_MAX = 256;

/** Stores login encryption keys, one file each, so that copying in another host's keys overwrites none. */
export class LoginKeyFiles {
  readonly #dir: string;
  readonly #log: Log;
  readonly #keys = new Map<string, LoginKey>();
  readonly #adding = new Map<string, Promise<void>>();
  readonly #listeners = new Set<() => void>();
  /** Unusable key files, each with the cause that was logged. */
  readonly #unreadable = new Map<string, string>();

  constructor(dir: string, deps: { readonly log: Log }) {
    this.#dir = dir;
    this.#log = deps.log;
  }

  get keys(): ReadonlyMap<string, LoginKey> {
    return this.#keys;
  }

  onAdded(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  /** Durably stores an encryption key; safe to call concurrently. At the limit, evicts the oldest unneeded key. */
  add(key: LoginKey, { needed }: { readonly needed: () => ReadonlySet<string> }): Promise<void> {
    const inFlight = this.#adding.get(key.id);
    if (inFlight !== undefined) return inFlight;
    const adding = this.#add(key, needed).finally(() => this.#adding.delete(key.id));
    this.#adding.set(key.id, adding);
    return adding;
  }

  async #add(key: LoginKey, needed: () => ReadonlySet<string>): Promise<void> {
    if (this.#keys.has(key.id)) return;
    if (this.#keys.size >= KEYS_MAX) await this.#dropOldest(needed());
    await mkdir(this.#dir, { recursive: true, mode: 0o700 });
    await writeFileAtomic(join(this.#dir, key.id + EXTENSION), `${key.secret.toString("base64url")}\n`, MODE);
    this.#register(key);
  }

  /** Loads new login encryption key files from the directory. Logs read errors and never rejects. */
  async read(): Promise<void> {
    let names: string[];
    try {
      names = await readdir(this.#dir);
    } catch (error) {
      if (errorCode(error) !== "ENOENT") this.#warnUnreadable(this.#dir, error);
      return;
    }
    for (const name of names.filter((one) => one.endsWith(EXTENSION))) {
      if (this.#keys.has(name.slice(0, -EXTENSION.length))) continue;
      const path = join(this.#dir, name);
      try {
        const key = await readKey(path);
        this.#unreadable.delete(path);
        if (!this.#keys.has(key.id)) this.#register(key);
      } catch (error) {
        this.#warnUnreadable(path, error);
      }
    }
  }

  async #dropOldest(needed: ReadonlySet<string>): Promise<void> {
    const pathOf = (id: string): string => join(this.#dir, id + EXTENSION);
    let oldest: { readonly id: string; readonly atMs: number } | null = null;
    for (const id of this.#keys.keys()) {
      // Never evict a key that was copied in under a different file name.
      if (needed.has(id) || !existsSync(pathOf(id))) continue;
      const { mtimeMs: atMs } = await stat(pathOf(id));
      if (oldest === null || atMs < oldest.atMs) oldest = { id, atMs };
    }
    if (oldest === null)
      throw new Error(`${this.#dir} already holds the maximum of ${KEYS_MAX} keys, and all are in use`);
    await rm(pathOf(oldest.id));
    this.#keys.delete(oldest.id);
    this.#log.info({ keyId: oldest.id }, "evicted the oldest unused login key");
  }

  #register(key: LoginKey): void {
    this.#keys.set(key.id, key);
    this.#log.info({ keyId: key.id }, "loaded a login key");
    for (const listener of this.#listeners) listener();
  }

  #warnUnreadable(path: string, error: unknown): void {
    const cause = errorMessage(error);
    if (this.#unreadable.get(path) === cause) return;
    this.#unreadable.set(path, cause);
    this.#log.warn({ path, cause }, "failed to read a login key");
  }
}

async function readKey(path: string): Promise<LoginKey> {
  await using file = await open(path, "r");
  const { mode, size } = await file.stat();
  if (size > FILE_BYTES_MAX) throw new Error("the file is too large to be a key");
  const secret = Buffer.from(decodeTextFile(await file.readFile()), "base64url");
  if (secret.length !== 32) throw new Error("the file does not contain a valid key");
  if ((mode & GROUP_OTHER_BITS) !== 0) await chmod(path, MODE);
  return new LoginKey(secret);
}

/** Deletes the keys after the host leaves its cluster, so that it cannot decrypt logins in leftover backups. */
export async function deleteLoginKeys(dir: string, { log }: { readonly log: Log }): Promise<void> {
  try {
    await rm(dir, { recursive: true, force: true });
  } catch (error) {
    log.error(
      { path: dir, err: error },
      "failed to delete the former cluster's login keys; remove this directory manually",
    );
  }
}
