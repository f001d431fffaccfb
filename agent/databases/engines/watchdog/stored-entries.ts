import { createHash } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- the watchdog's files are private
import { constants, open, readFile, rm, stat } from "node:fs/promises";
import { isDeepStrictEqual } from "node:util";

import { currentBoot } from "#agent/host/supervision/process-identity.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

/** A file grows by whole blocks and is overwritten in place, so that most changes still fit when the disk is full. */
const BLOCK_BYTES = 4096;

/**
 * Identifies the watchdog that created a control socket in this boot. Every version creates its own, so the files of a
 * watchdog do not apply once another has run that ignored them.
 */
export async function ownerOf(socket: string): Promise<string | null> {
  const found = await stat(socket, { bigint: true }).catch(() => null);
  return found && `${currentBoot()} ${found.ino} ${found.mtimeNs}`;
}

/** A file with secrets, from which the next watchdog resumes. It needs no fsync, because it never outlasts a reboot. */
export class StoredEntries<T> {
  readonly #file: string;
  readonly #log: (message: string) => void;
  readonly #entries = new Map<string, T>();
  readonly #loaded = Promise.withResolvers<void>();
  #owner: string | null = null;
  #isDirty = true;
  #writing: Promise<void> = this.#loaded.promise;
  #queued: Promise<void> | null = null;

  constructor(deps: { readonly log: (message: string) => void }, file: string) {
    this.#log = deps.log;
    this.#file = file;
  }

  /** Returns and keeps the predecessor's entries; none if the file is missing, torn or another's. Writes wait for this. */
  async load(predecessor: string | null, owner: string): Promise<readonly T[]> {
    const [checksum, json = ""] = (await readFile(this.#file, "utf8").catch(() => "")).split("\n");
    const isValid = predecessor !== null && checksum === checksumOf(predecessor, json);
    const entries = isValid ? (JSON.parse(json) as readonly [string, T][]) : [];
    for (const [key, value] of entries) if (!this.#entries.has(key)) this.#entries.set(key, value);
    this.#owner = owner;
    this.#loaded.resolve();
    return entries.map(([, value]) => value);
  }

  /** Resolves once the file has the change, or has been removed because it cannot be written. Null deletes the entry. */
  set(key: string, value: T | null): Promise<void> {
    this.#isDirty ||= !isDeepStrictEqual(value, this.#entries.get(key) ?? null);
    if (value === null) this.#entries.delete(key);
    else this.#entries.set(key, value);
    return this.#save();
  }

  /** Writes the file if it is missing or outdated. */
  async repair(): Promise<void> {
    await this.#save();
    await stat(this.#file).catch(() => (this.#isDirty = true));
    await this.#save();
  }

  /** Leaves the file to another watchdog. */
  close(): void {
    this.#owner = null;
  }

  #save(): Promise<void> {
    if (!this.#isDirty) return this.#writing;
    const write = (): Promise<void> => {
      [this.#queued, this.#isDirty] = [null, false];
      return (this.#writing = this.#write());
    };
    return (this.#queued ??= this.#writing.then(write, write));
  }

  async #write(): Promise<void> {
    if (this.#owner === null) return;
    const json = JSON.stringify([...this.#entries]);
    const text = Buffer.from(`${checksumOf(this.#owner, json)}\n${json}\n`);
    try {
      await using file = await open(this.#file, constants.O_WRONLY | constants.O_CREAT, 0o600);
      const size = Math.max((await file.stat()).size, Math.ceil(text.length / BLOCK_BYTES) * BLOCK_BYTES);
      await file.writeFile(Buffer.concat([text, Buffer.alloc(size - text.length, " ")]));
    } catch (error) {
      this.#log(`a restarted watchdog would have to wait for the agent: ${errorMessage(error)}`);
      await rm(this.#file, { force: true }).catch((cause: unknown) => {
        this.#isDirty = true;
        throw cause;
      });
    }
  }
}

function checksumOf(owner: string, json: string): string {
  return createHash("sha256").update(`${owner}\n${json}`).digest("hex");
}
