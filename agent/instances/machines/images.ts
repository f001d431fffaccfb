import { createHash } from "node:crypto";
import { addAbortListener } from "node:events";
import { createReadStream } from "node:fs";
import { open, readdir, rename, rm, stat } from "node:fs/promises";
import { join } from "node:path";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { makeFolder } from "#agent/files/make-folder.ts";
import { syncFolder } from "#agent/files/whole-file.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Image } from "#agent/ports/instances.ts";
import { runTool } from "#agent/programs/tool.ts";
import { errorCode } from "#shared/lib/error-code.ts";

const MIB = 1024 * 1024;
/** Longest that a server may send nothing. Milliseconds. */
const SILENT_MS_MAX = 60_000;
/** Until an image that could not be had is asked for again. Milliseconds. */
const RETRY_MS = 10_000;
/** How files begin that have an image in them, or another kind of one. */
const OTHERS = {
  "1f8b": "gzip",
  fd377a585a00: "xz",
  "28b52ffd": "zstd",
  "504b0304": "zip",
  "425a68": "bzip2",
};

const Info = Type.Object({
  format: Type.String(),
  "virtual-size": Type.Integer(),
  "backing-filename": Type.Optional(Type.String()),
  "format-specific": Type.Optional(
    Type.Object({ data: Type.Object({ "data-file": Type.Optional(Type.String()) }) }),
  ),
});

/** The images that this host's settings name. One from a server is fetched when it is first needed, and kept for as long as they name it. */
export class Images implements Disposable {
  readonly #clock: Clock;
  readonly #folder: string;
  readonly #over = new AbortController();
  /** By their checksums. */
  readonly #coming = new Map<string, Promise<string>>();

  constructor(deps: { readonly clock: Clock }, options: { readonly folder: string }) {
    this.#clock = deps.clock;
    this.#folder = options.folder;
  }

  /** Removes all but these, and what has come in part. */
  async keep(images: readonly Image[]): Promise<void> {
    const wanted = new Set(images.map(({ checksum }) => checksum));
    for (const name of await readdir(this.#folder).catch(() => []))
      if (!wanted.has(name)) await rm(join(this.#folder, name), { force: true });
  }

  /** Resolves once an empty disk has it, and would after a power cut. Rejects with the reason. */
  async copy(
    image: Image,
    disk: { readonly path: string; readonly size: number },
    signal: AbortSignal,
  ): Promise<void> {
    const { source } = image;
    const path = await this.#find(image, signal);
    const format = await formatOf(path, source);
    const { stdout } = await qemuImg(["info", "--output=json", "-f", format, path], signal);
    const info = Value.Parse(Info, JSON.parse(stdout));
    if ((info["backing-filename"] ?? info["format-specific"]?.data["data-file"]) !== undefined)
      throw new Error(`${source} needs another file; make it whole with qemu-img convert`);
    const needed = Math.ceil(info["virtual-size"] / MIB);
    if (needed > disk.size) throw new Error(`its image needs a first disk of ${needed} MiB or more`);
    await qemuImg(["convert", "-n", "--target-is-zero", "-f", format, "-O", "raw", path, disk.path], signal);
    await using file = await open(disk.path);
    await file.sync();
  }

  [Symbol.dispose](): void {
    this.#over.abort(new Error("the agent stops"));
  }

  async #find(image: Image, signal: AbortSignal): Promise<string> {
    const { source, checksum } = image;
    if (source.startsWith("/")) {
      await stat(source).catch((error: unknown) => {
        throw new Error(`the image ${source} cannot be read (${errorCode(error)})`);
      });
      if (checksum !== null) demandSum(image, await sumOf(checksum, createReadStream(source, { signal })));
      return source;
    }
    const key = checksum ?? "";
    const coming = this.#coming.get(key) ?? this.#fetch(image, join(this.#folder, key));
    if (!this.#coming.has(key)) {
      this.#coming.set(key, coming);
      const rested = coming.catch(() =>
        this.#clock.sleep(RETRY_MS, this.#over.signal).catch(() => undefined),
      );
      void rested.then(() => this.#coming.delete(key));
    }
    // It goes on for others that need it.
    const given = Promise.withResolvers<never>();
    signal.throwIfAborted();
    using _listening = addAbortListener(signal, () => given.reject(signal.reason as Error));
    return await Promise.race([coming, given.promise]);
  }

  async #fetch(image: Image, path: string): Promise<string> {
    if ((await stat(path).catch(() => null)) !== null) return path;
    await makeFolder(this.#folder, 0o700);
    const unfinished = `${path}.coming`;
    try {
      demandSum(image, await sumOf(image.checksum ?? "", this.#download(image.source, unfinished)));
      await rename(unfinished, path);
      await syncFolder(this.#folder);
      return path;
    } finally {
      await rm(unfinished, { force: true });
    }
  }

  /** Writes it to a file, and hands on what it writes. */
  async *#download(url: string, path: string): AsyncGenerator<Uint8Array> {
    const silent = new AbortController();
    const timer = setTimeout(() => silent.abort(new Error("its server is silent")), SILENT_MS_MAX);
    try {
      const { ok, status, body } = await fetch(url, {
        signal: AbortSignal.any([silent.signal, this.#over.signal]),
      });
      if (!ok || body === null) throw new Error(`its server answers ${status}`);
      await using file = await open(path, "w", 0o600);
      for await (const piece of body as AsyncIterable<Uint8Array>) {
        timer.refresh();
        await file.writeFile(piece);
        yield piece;
      }
      await file.sync();
    } catch (error) {
      const { cause = error } = error as Error;
      throw new Error(`${shown(url)} cannot be fetched: ${(cause as Error).message}`, { cause: error });
    } finally {
      clearTimeout(timer);
    }
  }
}

/** Without what may be a password. */
function shown(source: string): string {
  return source.replace(/\?.*/, "");
}

/** The same way as this one was made: by its length. */
async function sumOf(like: string, pieces: AsyncIterable<Uint8Array>): Promise<string> {
  const hash = createHash(`sha${like.length * 4}`);
  for await (const piece of pieces) hash.update(piece);
  return hash.digest("hex");
}

function demandSum({ source, checksum }: Image, found: string): void {
  if (found !== checksum)
    throw new Error(`${shown(source)} does not have its checksum, but ${found.slice(0, 16)}…`);
}

async function formatOf(path: string, source: string): Promise<"qcow2" | "raw"> {
  await using file = await open(path);
  const head = (await file.read(Buffer.alloc(8), 0, 8, 0)).buffer.toString("hex");
  const [, packed] = Object.entries(OTHERS).find(([begin]) => head.startsWith(begin)) ?? [];
  if (packed !== undefined)
    throw new Error(`${shown(source)} is packed by ${packed}; an image is raw or qcow2`);
  return head.startsWith("514649fb") ? "qcow2" : "raw";
}

/** Rejects with what it says. */
export async function qemuImg(
  args: readonly string[],
  signal?: AbortSignal,
): Promise<{ readonly stdout: string }> {
  return runTool(["qemu-img", ...args], signal && { signal }).catch((error: unknown) => {
    const { stderr = "", message } = error as { readonly stderr?: string; readonly message: string };
    throw new Error(stderr.trim() || message, { cause: error });
  });
}
