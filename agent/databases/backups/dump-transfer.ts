import { createHash } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- works in a private directory and in the backup directory
import { constants } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- works in a private directory and in the backup directory
import { open, realpath, rename, rm } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { pipeline, Readable } from "node:stream";
import { createGunzip } from "node:zlib";

import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import { download } from "#agent/lib/outbound/download.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import { DUMP_URL_CONTEXT, type DumpLocation } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { chunksOf } from "#agent/lib/files/read-chunks.ts";

const GZIP_MAGIC = 0x1f;
/** An import stops if its source sends nothing for this long. */
const STALL_MS_MAX = 120_000;

interface Deps {
  /** Holds uploads and downloads. It deletes them after an hour, because no image names them. */
  readonly files: ImageFiles;
  readonly secrets: Pick<Secrets, "open">;
  /** Returns `database.backup_path`, the only local directory that an API request may name. */
  readonly backupDirectory: () => string | undefined;
}

/** Moves plain RDB files into and out of the cluster. */
export class DumpTransfer {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Yields a file's content, decompressed if it is in gzip format. */
  async *read(location: DumpLocation, signal: AbortSignal): AsyncGenerator<Buffer> {
    const stream = await this.#open(location, signal);
    const stall = setTimeout(() => stream.destroy(new Error("the transfer has stalled")), STALL_MS_MAX);
    try {
      const chunks = stream[Symbol.asyncIterator]() as AsyncIterableIterator<Buffer>;
      const first = await chunks.next();
      if (first.done === true) return;
      const whole = async function* (): AsyncGenerator<Buffer> {
        yield first.value;
        yield* chunks;
      };
      const content = first.value[0] === GZIP_MAGIC ? pipeline(whole, createGunzip(), () => {}) : whole();
      for await (const chunk of content as AsyncIterable<Buffer>) {
        signal.throwIfAborted();
        stall.refresh();
        yield chunk;
      }
    } finally {
      clearTimeout(stall);
      stream.destroy();
    }
  }

  /** Stores a file for download, and returns its checksum. */
  async offer(file: string, signal: AbortSignal): Promise<string> {
    const hash = createHash("sha256");
    for await (const chunk of chunksOf(file, signal)) hash.update(chunk);
    const checksum = hash.digest("hex");
    await this.#deps.files.writeFile(checksum, file, signal);
    return checksum;
  }

  /** Copies a file into the backup directory. It appears there whole or not at all. */
  async save(file: string, path: string, signal: AbortSignal): Promise<void> {
    const directory = await this.#resolve(dirname(path));
    const to = join(directory, basename(path));
    const partial = `${to}.partial`;
    try {
      await rm(partial, { force: true });
      await using output = await open(partial, "wx", 0o600);
      for await (const chunk of chunksOf(file, signal)) await output.writeFile(chunk);
      await output.sync();
      await rename(partial, to);
      await syncDirectory(directory);
    } finally {
      await rm(partial, { force: true });
    }
  }

  async #open(location: DumpLocation, signal: AbortSignal): Promise<Readable> {
    if ("checksum" in location)
      return Readable.from(this.#uploaded(location.checksum, signal), { highWaterMark: 1 });
    if ("path" in location) {
      const file = await open(await this.#resolve(location.path), constants.O_RDONLY | constants.O_NONBLOCK);
      if ((await file.stat()).isFile()) return file.createReadStream();
      await file.close();
      throw new Error(`${location.path} is not a regular file`);
    }
    const url = this.#deps.secrets.open(location.encrypted_url, DUMP_URL_CONTEXT);
    if (url === null) throw new Error("this host lacks the key to decrypt the URL");
    const { body } = await download(url, signal, true).catch((error: unknown) => {
      throw new Error(`the URL cannot be fetched: ${errorMessage(error)}`);
    });
    return body;
  }

  async *#uploaded(checksum: string, signal: AbortSignal): AsyncGenerator<Buffer> {
    for await (const chunk of this.#deps.files.readFile(checksum, signal)) yield Buffer.from(chunk);
  }

  /** Resolves symbolic links. Rejects unless the path exists inside the backup directory. */
  async #resolve(path: string): Promise<string> {
    const root = this.#deps.backupDirectory() ?? "";
    const outside = new Error(`${path} is outside database.backup_path (${root}); mount the share there`);
    if (root === "" || !isUnder(join(path, "."), root)) throw outside;
    const real = await realpath(path).catch((error: unknown) => {
      throw new Error(`${path} cannot be opened on the primary's host (${errorCode(error)})`);
    });
    if (!isUnder(real, await realpath(root))) throw outside;
    return real;
  }
}
