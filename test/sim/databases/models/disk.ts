import type { Stats } from "node:fs";
import type { FileHandle } from "node:fs/promises";

import type { DiskSpace } from "#agent/lib/files/disk-space.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Prng } from "#shared/lib/prng.ts";

const DISK_BYTES = 2 ** 40;
let filesCreated = 0;

/** An engine's data file: records that are synced, followed by a tail that is only in the page cache. */
export class LogFile<Entry extends { readonly bytes: number }> {
  readonly entries: Entry[];
  /** The part of the file that the agent can parse. */
  readonly header: string;
  /** Stands for the creation time, which distinguishes a rewritten file from its predecessor. */
  readonly serial = (filesCreated += 1);
  bytes: number;
  #synced: number;

  /** Creates the file from a snapshot, which is synced and about half the size of the records it replaces. */
  constructor(snapshot: readonly Entry[], header = "") {
    this.entries = [...snapshot];
    this.header = header;
    this.bytes = 88 + snapshot.reduce((sum, { bytes }) => sum + (bytes >> 1), 0);
    this.#synced = snapshot.length;
  }

  get isSynced(): boolean {
    return this.#synced === this.entries.length;
  }

  append(entry: Entry): void {
    this.entries.push(entry);
    this.bytes += entry.bytes;
  }

  sync(): void {
    this.#synced = this.entries.length;
  }

  /** The kernel may have written any prefix of the tail by itself. */
  losePower(prng: Prng): void {
    const written = prng.chance(0.5) ? 0 : prng.below(this.entries.length - this.#synced + 1);
    for (const { bytes } of this.entries.splice(this.#synced + written)) this.bytes -= bytes;
    this.sync();
  }
}

const DIRECTORY = Symbol("directory");

/** A host's file system. Text files are the agent's, which syncs every change. */
export class Disk {
  readonly files = new Map<string, string | LogFile<{ readonly bytes: number }> | typeof DIRECTORY>();
  isFull = false;

  logAt<Entry extends { readonly bytes: number }>(path: string): LogFile<Entry> | null {
    const file = this.files.get(path);
    return file instanceof LogFile ? (file as LogFile<Entry>) : null;
  }

  textAt(path: string): string | null {
    const file = this.files.get(path);
    return typeof file === "string" ? file : (this.logAt(path)?.header ?? null);
  }

  create(path: string, content: string | typeof DIRECTORY): void {
    if (this.isFull) throw systemError("ENOSPC", path);
    this.files.set(path, content);
  }

  sync(): void {
    for (const file of this.files.values()) if (file instanceof LogFile) file.sync();
  }

  losePower(prng: Prng): void {
    for (const file of this.files.values()) if (file instanceof LogFile) file.losePower(prng);
  }
}

/** One agent process's access to the disk. */
interface DiskAccess {
  readonly disk: Disk;
  /** Takes the time of one write. Never resolves if the process dies meanwhile. */
  readonly writeDelay: () => Promise<void>;
}

/** A path on a simulated disk, with the operations that the agent uses on a database's files. */
export class SimulatedPath extends WorkloadPath {
  readonly #access: DiskAccess;
  readonly #disk: Disk;
  readonly #path: string;

  constructor(access: DiskAccess, path: string) {
    super(path);
    this.#access = access;
    this.#disk = access.disk;
    this.#path = path;
  }

  override below(relative: string): SimulatedPath {
    return new SimulatedPath(this.#access, `${this.#path}/${relative}`);
  }

  override async open(to = "read"): Promise<FileHandle> {
    if (to === "upsert" && !this.#disk.files.has(this.#path)) await this.write("");
    const text = await this.readText();
    const file = {
      stat: () => this.stat(),
      read: async (buffer: Buffer) => ({ buffer, bytesRead: buffer.write(text, "latin1") }),
      // Overwriting in place needs no free space.
      write: async (part: string, at: number) => {
        await this.#access.writeDelay();
        this.#disk.files.set(this.#path, text.padEnd(at).slice(0, at) + part + text.slice(at + part.length));
      },
      datasync: async () => {},
      [Symbol.asyncDispose]: async () => {},
    };
    return file as unknown as FileHandle;
  }

  override async readText(): Promise<string> {
    const text = this.#disk.textAt(this.#path);
    if (text === null) throw systemError("ENOENT", this.#path);
    return text;
  }

  override async write(content: string): Promise<void> {
    await this.#access.writeDelay();
    this.#disk.create(this.#path, content);
  }

  override async stat(): Promise<Stats | null> {
    const file = this.#disk.files.get(this.#path);
    if (file === undefined) return null;
    const size = this.#disk.logAt(this.#path)?.bytes ?? this.#disk.textAt(this.#path)?.length ?? 0;
    const isDirectory = file === DIRECTORY;
    return {
      size,
      birthtimeMs: this.#disk.logAt(this.#path)?.serial,
      uid: process.getuid?.(),
      isFile: () => !isDirectory,
      isDirectory: () => isDirectory,
    } as Stats;
  }

  override async diskSpace(): Promise<DiskSpace> {
    return { totalBytes: DISK_BYTES, freeBytes: this.#disk.isFull ? 0 : DISK_BYTES / 2 };
  }

  override async list(): Promise<string[]> {
    const names = this.#tree().map(([path]) => path.slice(this.#path.length + 1));
    return names.filter((name) => name !== "" && !name.includes("/"));
  }

  override async syncFiles(): Promise<void> {
    await this.#access.writeDelay();
    for (const [path] of this.#tree()) this.#disk.logAt(path)?.sync();
  }

  override syncDirectory(): Promise<void> {
    return this.#access.writeDelay();
  }

  override async makeDirectory(): Promise<void> {
    await this.#access.writeDelay();
    if (!this.#disk.files.has(this.#path)) this.#disk.create(this.#path, DIRECTORY);
  }

  override async makePrivate(): Promise<string> {
    await this.remove();
    await this.makeDirectory();
    return this.#path;
  }

  override async moveTo(target: WorkloadPath): Promise<void> {
    await this.#access.writeDelay();
    for (const [path, file] of this.#tree()) {
      this.#disk.files.delete(path);
      this.#disk.files.set(target.text + path.slice(this.#path.length), file);
    }
  }

  override async remove(): Promise<void> {
    await this.#access.writeDelay();
    for (const [path] of this.#tree()) this.#disk.files.delete(path);
  }

  #tree() {
    return [...this.#disk.files].filter(([path]) => `${path}/`.startsWith(`${this.#path}/`));
  }
}

function systemError(code: string, path: string): Error {
  return Object.assign(new Error(`${code}: ${path}`), { code });
}
