import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type { WorkloadPath } from "#agent/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { epochMs, isoMilliseconds } from "#shared/lib/time.ts";
import type { KeptCopy } from "#shared/databases/copies.ts";

// To inspect retained data, copy its directory and start the engine there:
// `redis-server --port 0 --unixsocket /tmp/look.sock --dir COPY` (with `--appendonly yes` if it has an appendonlydir),
// or `tarantool -i -e 'box.cfg{read_only = true}'`. To remove it, delete its directory.

/** Inside the data directory, so that files of any size can be moved by renaming. */
const FOLDER = "muster-copies";
/** Directory name suffix while files are still being moved into a retained copy. */
const UNFINISHED = ".unfinished";
const ABOUT = "about.json";

const About = Type.Object({
  version: Type.Literal(1),
  /** When the data was set aside, in Unix milliseconds. */
  at: Type.Integer(),
  /** Why the database's data was replaced. */
  reason: Type.String(),
  engine: Type.String(),
  uuid: Type.String(),
  bytes: Type.Integer(),
});
type About = Readonly<Static<typeof About>>;

export interface CopyOnDisk extends KeptCopy {
  readonly path: string;
  readonly reason: string;
}

/** Retains a database's old data when it is reinitialized. Files are moved, so the database must be stopped. */
export class KeptCopies {
  readonly #data: () => Promise<DataFiles>;

  constructor(options: { readonly data: () => Promise<DataFiles> }) {
    this.#data = options.data;
  }

  /** Lists the retained copies, oldest first. */
  async list(): Promise<readonly CopyOnDisk[]> {
    const folder = await this.#folder();
    const names = (await folder.list()).filter((name) => !name.endsWith(UNFINISHED));
    const found = await Promise.all(names.map((name) => copyAt(folder.below(name), name)));
    return found.flatMap((copy) => copy ?? []).toSorted((a, b) => a.atMs - b.atMs);
  }

  /** Returns the disk usage of the database's current data. */
  async dataBytes(): Promise<number> {
    const { folder, names } = await this.#data();
    const sizes = await Promise.all(names.map((name) => bytesBelow(folder.below(name))));
    return sizes.reduce((sum, bytes) => sum + bytes, 0);
  }

  /** Moves the data into a retained copy; `finish` resumes an interrupted move. Rejects if there is no data. */
  async setAside(about: Omit<About, "version" | "bytes">): Promise<void> {
    const bytes = await this.dataBytes();
    const folder = await this.#folder();
    const { folder: parent } = await this.#data();
    if (bytes === 0) throw new Error(`there are no data files in ${parent.text}`);
    const name = isoMilliseconds(epochMs(about.at)).replaceAll(":", "");
    const copy = folder.below(`${name}${UNFINISHED}`);
    await folder.makeDirectory();
    await copy.makeDirectory();
    const text = JSON.stringify({ version: 1, ...about, bytes } satisfies About);
    await copy.below(ABOUT).write(`${text}\n`);
    await folder.syncDirectory();
    await parent.syncDirectory();
    await this.finish();
  }

  /** Completes any interrupted move, because a database must not start with partial data. */
  async finish(): Promise<void> {
    const folder = await this.#folder();
    for (const name of (await folder.list()).filter((one) => one.endsWith(UNFINISHED))) {
      const copy = folder.below(name);
      // Without a metadata file, no data has been moved yet.
      if ((await aboutOf(copy)) === null) await copy.remove();
      else await this.#complete(copy, folder.below(name.slice(0, -UNFINISHED.length)));
      await folder.syncDirectory();
    }
  }

  async remove(name: string): Promise<void> {
    const folder = await this.#folder();
    if ((await folder.list()).includes(name)) await folder.below(name).remove();
  }

  async #complete(unfinished: WorkloadPath, copy: WorkloadPath): Promise<void> {
    const { folder, names } = await this.#data();
    for (const name of names) {
      await folder.below(name).syncFiles();
      await folder.below(name).moveTo(unfinished.below(name));
    }
    await unfinished.syncDirectory();
    await folder.syncDirectory();
    await unfinished.moveTo(copy);
  }

  async #folder(): Promise<WorkloadPath> {
    return (await this.#data()).folder.below(FOLDER);
  }
}

async function copyAt(path: WorkloadPath, name: string): Promise<CopyOnDisk | null> {
  const about = await aboutOf(path);
  return about === null
    ? null
    : { name, path: path.text, atMs: about.at, bytes: about.bytes, reason: about.reason };
}

async function aboutOf(copy: WorkloadPath): Promise<About | null> {
  try {
    return Value.Parse(About, JSON.parse(await copy.below(ABOUT).readText()));
  } catch {
    return null;
  }
}

async function bytesBelow(path: WorkloadPath): Promise<number> {
  let bytes = 0;
  for await (const file of path.files()) bytes += file.bytes;
  return bytes;
}
