import { readFile, rename, rm, stat } from "node:fs/promises";
import { dirname, join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { makeFolder } from "#agent/files/make-folder.ts";
import { syncFolder, writeWhole } from "#agent/files/whole-file.ts";
import { filesBelow, namesIn, syncBelow, type DataFiles } from "#agent/databases/engines/data-files.ts";
import { epochMs, isoMilliseconds } from "#shared/lib/time.ts";
import type { KeptCopy } from "#shared/databases/copies.ts";

// To look into a copy, copy its folder and start the engine there: `redis-server --port 0 --unixsocket /tmp/look.sock --dir COPY`, with
// `--appendonly yes` if it has an appendonlydir, or in the folder `tarantool -i -e 'box.cfg{read_only = true}'`. To remove one, delete its
// folder.

/** Beside the data, so that files can be moved there whatever their size. */
const FOLDER = "muster-copies";
/** Ends the name of a copy while files are on their way into it. */
const UNFINISHED = ".unfinished";
/** Says what a copy is. */
const ABOUT = "about.json";

const About = Type.Object({
  version: Type.Literal(1),
  /** Milliseconds since the epoch. */
  at: Type.Integer(),
  /** Why the database gave up this data. */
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

/** Data that one database had before it was made anew. Files are moved, never copied; no database may run meanwhile. */
export class KeptCopies {
  readonly #data: () => Promise<DataFiles>;

  constructor(options: { readonly data: () => Promise<DataFiles> }) {
    this.#data = options.data;
  }

  /** The newest last. */
  async list(): Promise<readonly CopyOnDisk[]> {
    const folder = await this.#folder();
    const names = (await namesIn(folder)).filter((name) => !name.endsWith(UNFINISHED));
    const found = await Promise.all(names.map((name) => copyAt(join(folder, name), name)));
    return found.flatMap((copy) => copy ?? []).toSorted((a, b) => a.atMs - b.atMs);
  }

  /** How much room the data takes that the database has now. */
  async dataBytes(): Promise<number> {
    const { folder, names } = await this.#data();
    const sizes = await Promise.all(names.map((name) => bytesBelow(join(folder, name))));
    return sizes.reduce((sum, bytes) => sum + bytes, 0);
  }

  /** Moves the data of the database aside. Should that break off, `finish` completes it. Rejects, and nothing is moved, when there is none. */
  async setAside(about: Omit<About, "version" | "bytes">): Promise<void> {
    const bytes = await this.dataBytes();
    const folder = await this.#folder();
    if (bytes === 0) throw new Error(`there are no data files in ${dirname(folder)}`);
    const name = isoMilliseconds(epochMs(about.at)).replaceAll(":", "");
    const copy = join(folder, `${name}${UNFINISHED}`);
    await makeFolder(copy, 0o700);
    const text = JSON.stringify({ version: 1, ...about, bytes } satisfies About);
    await writeWhole(join(copy, ABOUT), `${text}\n`, 0o600);
    await syncFolder(folder);
    await syncFolder(dirname(folder));
    await this.finish();
  }

  /** Completes what was broken off: a database must not start with a part of its data. */
  async finish(): Promise<void> {
    const folder = await this.#folder();
    for (const name of (await namesIn(folder)).filter((one) => one.endsWith(UNFINISHED))) {
      const copy = join(folder, name);
      // Nothing was moved yet.
      if ((await aboutOf(copy)) === null) await rm(copy, { recursive: true });
      else await this.#complete(copy, copy.slice(0, -UNFINISHED.length));
      await syncFolder(folder);
    }
  }

  async remove(name: string): Promise<void> {
    const folder = await this.#folder();
    if ((await namesIn(folder)).includes(name)) await rm(join(folder, name), { recursive: true });
  }

  async #complete(unfinished: string, copy: string): Promise<void> {
    const { folder, names } = await this.#data();
    for (const name of names) {
      await syncBelow(join(folder, name));
      await rename(join(folder, name), join(unfinished, name));
    }
    await syncFolder(unfinished);
    await syncFolder(folder);
    await rename(unfinished, copy);
  }

  async #folder(): Promise<string> {
    return join((await this.#data()).folder, FOLDER);
  }
}

async function copyAt(path: string, name: string): Promise<CopyOnDisk | null> {
  const about = await aboutOf(path);
  return about === null ? null : { name, path, atMs: about.at, bytes: about.bytes, reason: about.reason };
}

async function aboutOf(copy: string): Promise<About | null> {
  try {
    return Value.Parse(About, JSON.parse(await readFile(join(copy, ABOUT), "utf8")));
  } catch {
    return null;
  }
}

async function bytesBelow(path: string): Promise<number> {
  let bytes = 0;
  for await (const file of filesBelow(path)) bytes += (await stat(file)).size;
  return bytes;
}
