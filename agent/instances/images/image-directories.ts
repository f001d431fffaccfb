import { createHash } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- instances see these directories read-only
import { chmod, copyFile, mkdir, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { runTool } from "#agent/lib/run-tool.ts";
import { exists } from "#agent/instances/drivers/file-exists.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { isArchive, type ImageFile } from "#shared/model/images.ts";
import { expandInSandbox } from "#agent/instances/drivers/guest/expand-in-sandbox.ts";

const SYNC_TIMEOUT_MS = 600_000;
/** Suffix of the file that names the directory with which an instance was last started. */
const MARKER = ".uses";

type Fetch = (file: ImageFile, signal: AbortSignal) => Promise<string>;

/** Builds the directories that instances see as /run/image. All instances of an image share one. */
export class ImageDirectories implements Disposable {
  readonly #fetch: Fetch;
  readonly #directory: string;
  readonly #builds = new Map<string, Promise<void>>();
  /** When each directory was last prepared for an instance that is still to come, in Unix milliseconds. */
  readonly #preparedAt = new Map<string, number>();
  readonly #shutdown = new AbortController();

  constructor(fetch: Fetch, directory: string) {
    this.#fetch = fetch;
    this.#directory = directory;
  }

  /** Returns the directory with these files, in which archives are unpacked, and keeps it for an instance. */
  async provide(uuid: string, files: readonly ImageFile[], signal: AbortSignal): Promise<string> {
    await makeDirectory(this.#directory, 0o700);
    await writeFile(join(this.#directory, `${uuid}${MARKER}`), keyOf(files), { mode: 0o600 });
    return this.#ensure(files, signal);
  }

  /** Builds the directory with these files ahead of its first instance. */
  async prepare(files: readonly ImageFile[], nowMs: number, signal: AbortSignal): Promise<void> {
    this.#preparedAt.set(keyOf(files), nowMs);
    await makeDirectory(this.#directory, 0o700);
    await this.#ensure(files, signal);
  }

  async #ensure(files: readonly ImageFile[], signal: AbortSignal): Promise<string> {
    const key = keyOf(files);
    const path = join(this.#directory, key);
    const pending = this.#builds.get(key) ?? this.#build(path, files).finally(() => this.#builds.delete(key));
    this.#builds.set(key, pending);
    await raceAbort(pending, signal);
    return path;
  }

  /**
   * Lists what none of the given instances was started with, and what was not prepared since `preparedSinceMs`. An
   * instance may outlive its image until it restarts.
   */
  async unused(isLocal: (uuid: string) => boolean, preparedSinceMs = Infinity): Promise<readonly string[]> {
    for (const [key, atMs] of this.#preparedAt) if (atMs < preparedSinceMs) this.#preparedAt.delete(key);
    const names = await readdir(this.#directory).catch(() => []);
    const markers = names.filter((name) => name.endsWith(MARKER) && isLocal(name.slice(0, -MARKER.length)));
    const used = await Promise.all(markers.map((name) => readFile(join(this.#directory, name), "utf8")));
    const kept = new Set([
      ...markers,
      ...used,
      ...this.#preparedAt.keys(),
      ...[...this.#builds.keys()].flatMap((key) => [key, `${key}.partial`]),
    ]);
    return names.filter((name) => !kept.has(name));
  }

  async remove(name: string): Promise<void> {
    // Renamed first, so that a crash leaves no half-removed directory under a valid name.
    const path = join(this.#directory, `${name}.removed`);
    await rename(join(this.#directory, name), path);
    await rm(path, { recursive: true, force: true });
  }

  [Symbol.dispose](): void {
    this.#shutdown.abort(new Error("the agent is shutting down"));
  }

  async #build(path: string, files: readonly ImageFile[]): Promise<void> {
    if (await exists(path)) return;
    const { signal } = this.#shutdown;
    const scratch = `${path}.partial`;
    const tree = join(scratch, "tree");
    await rm(scratch, { recursive: true, force: true });
    try {
      await mkdir(tree, { recursive: true });
      for (const file of files) {
        const target = isArchive(file) ? join(scratch, "archive") : join(tree, file.name);
        await copyFile(await this.#fetch(file, signal), target);
        await chmod(target, 0o755);
        if (isArchive(file)) await unpack(file, scratch, signal);
      }
      await chmod(tree, 0o755);
      await runTool(["sync", "--file-system", tree], { timeout: SYNC_TIMEOUT_MS, signal });
      await rename(tree, path);
    } finally {
      await rm(scratch, { recursive: true, force: true });
    }
  }
}

/** An archive is untrusted, so tar runs in a sandbox. Modes are opened up, as an instance does not own the files. */
async function unpack({ name }: ImageFile, cwd: string, signal: AbortSignal): Promise<void> {
  const script = "tar --extract --no-same-owner --file archive --directory tree && chmod -R u+rwX,go+rX tree";
  await expandInSandbox(["sh", "-c", script], { cwd, signal }).catch((error: unknown) => {
    throw new Error(`${name} cannot be unpacked: ${errorMessage(error).split("\n")[0]}`, { cause: error });
  });
}

function keyOf(files: readonly ImageFile[]): string {
  const content = JSON.stringify(files.map(({ name, checksum }) => [name, checksum]));
  return createHash("sha256").update(content).digest("hex").slice(0, 32);
}
