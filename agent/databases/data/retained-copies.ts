import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { epochMs, isoMilliseconds } from "#shared/lib/time.ts";
import type { RetainedData } from "#shared/databases/plans/old-data-retention.ts";

// To inspect retained data, copy its directory and start the engine there:
// `redis-server --port 0 --unixsocket /tmp/look.sock --dir COPY` (with `--appendonly yes` if it has an appendonlydir),
// or `tarantool -i -e 'box.cfg{read_only = true}'`. To remove it, delete its directory.

/** A database's old data is retained inside its data directory, so that files of any size move by renaming. */
const DIRECTORY = "muster-copies";
const UNFINISHED_SUFFIX = ".unfinished";
const METADATA_FILE = "about.json";

const Metadata = Type.Object({
  version: Type.Literal(1),
  /** When the database's old data was set aside, in Unix milliseconds. */
  at: Type.Integer(),
  reason: Type.String(),
  engine: Type.String(),
  uuid: Type.String(),
  bytes: Type.Integer(),
});
type Metadata = Readonly<Static<typeof Metadata>>;

export interface CopyOnDisk extends RetainedData {
  readonly path: string;
  readonly reason: string;
}

/** Retains a database's old data when it is reinitialized. Files are moved, so the database must be stopped. */
export class RetainedCopies {
  readonly #data: () => Promise<DataFiles>;

  constructor(options: { readonly data: () => Promise<DataFiles> }) {
    this.#data = options.data;
  }

  async list(): Promise<readonly CopyOnDisk[]> {
    const directory = await this.#directory();
    const names = (await directory.list()).filter((name) => !name.endsWith(UNFINISHED_SUFFIX));
    const found = await Promise.all(names.map((name) => copyAt(directory.below(name), name)));
    return found.flatMap((copy) => copy ?? []).toSorted((a, b) => a.atMs - b.atMs);
  }

  async dataBytes(): Promise<number> {
    const { directory, names, bytes } = await this.#data();
    if (bytes !== undefined) return bytes;
    const sizes = await Promise.all(names.map((name) => bytesBelow(directory.below(name))));
    return sizes.reduce((sum, bytes) => sum + bytes, 0);
  }

  /** Moves the data into a retained copy; `finish` resumes an interrupted move. Rejects if there is no data. */
  async setAside(metadata: Omit<Metadata, "version" | "bytes">): Promise<void> {
    const bytes = await this.dataBytes();
    const directory = await this.#directory();
    const { directory: parent } = await this.#data();
    if (bytes === 0) throw new Error(`there are no data files in ${parent.text}`);
    const copy = directory.below(`${nameOf(metadata)}${UNFINISHED_SUFFIX}`);
    await directory.makeDirectory();
    await copy.makeDirectory();
    const text = JSON.stringify({ version: 1, ...metadata, bytes } satisfies Metadata);
    await copy.below(METADATA_FILE).write(`${text}\n`);
    await directory.syncDirectory();
    await parent.syncDirectory();
    await this.finish();
  }

  /** Makes a directory that a running database has no use for a retained copy. */
  async adopt(source: WorkloadPath, metadata: Omit<Metadata, "version" | "bytes">): Promise<void> {
    const directory = await this.#directory();
    const text = JSON.stringify({
      version: 1,
      ...metadata,
      bytes: await bytesBelow(source),
    } satisfies Metadata);
    await source.below(METADATA_FILE).write(`${text}\n`);
    await directory.makeDirectory();
    await source.moveTo(directory.below(nameOf(metadata)));
    await directory.syncDirectory();
  }

  /** Completes any interrupted move, because a database must not start with partial data. */
  async finish(): Promise<void> {
    const directory = await this.#directory();
    for (const name of (await directory.list()).filter((one) => one.endsWith(UNFINISHED_SUFFIX))) {
      const copy = directory.below(name);
      // If an unfinished retained copy has no metadata file, no data has been moved into it yet.
      if ((await readMetadata(copy)) === null) await copy.remove();
      else await this.#complete(copy, directory.below(name.slice(0, -UNFINISHED_SUFFIX.length)));
      await directory.syncDirectory();
    }
  }

  async remove(name: string): Promise<void> {
    const directory = await this.#directory();
    if ((await directory.list()).includes(name)) await directory.below(name).remove();
  }

  async #complete(unfinished: WorkloadPath, copy: WorkloadPath): Promise<void> {
    const { directory, names } = await this.#data();
    for (const name of names) {
      await directory.below(name).syncFiles();
      await directory.below(name).moveTo(unfinished.below(name));
    }
    await unfinished.syncDirectory();
    await directory.syncDirectory();
    await unfinished.moveTo(copy);
  }

  async #directory(): Promise<WorkloadPath> {
    return (await this.#data()).directory.below(DIRECTORY);
  }
}

function nameOf({ at }: Pick<Metadata, "at">): string {
  return isoMilliseconds(epochMs(at)).replaceAll(":", "");
}

async function copyAt(path: WorkloadPath, name: string): Promise<CopyOnDisk | null> {
  const metadata = await readMetadata(path);
  if (metadata === null) return null;
  return { name, path: path.text, atMs: metadata.at, bytes: metadata.bytes, reason: metadata.reason };
}

async function readMetadata(copy: WorkloadPath): Promise<Metadata | null> {
  try {
    return Value.Parse(Metadata, JSON.parse(await copy.below(METADATA_FILE).readText()));
  } catch {
    return null;
  }
}

async function bytesBelow(path: WorkloadPath): Promise<number> {
  let bytes = 0;
  for await (const file of path.files()) bytes += file.bytes;
  return bytes;
}
