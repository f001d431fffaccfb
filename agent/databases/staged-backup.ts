import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type { WorkloadPath } from "#agent/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { Generation } from "#shared/model/engines.ts";

/** Beside the data, so that files can be moved there whatever their size. */
const FOLDER = "muster-restore";
const FILES = "files";
/** Says what is to become of the files; it is there once they are. */
const ABOUT = "about.json";

const About = Type.Object({
  version: Type.Literal(1),
  /** That asked for them. */
  job: Type.Integer(),
  /** They are to take the place of the data, and make it this. */
  generation: Type.Optional(Generation),
  /** The data from before is out of their way. */
  isClear: Type.Optional(Type.Literal(true)),
});
type About = Readonly<Static<typeof About>>;

/** The files of a backup that are to take the place of a database's data. Whatever breaks that off, it is known how far it has come. */
export class StagedBackup {
  readonly #data: () => Promise<DataFiles>;
  /** Whether somebody in this life of the agent brings files there. */
  isInUse = false;

  constructor(options: { readonly data: () => Promise<DataFiles> }) {
    this.#data = options.data;
  }

  /** An empty folder for the files. */
  async begin(): Promise<string> {
    this.isInUse = true;
    const folder = await this.#folder();
    await folder.makePrivate();
    return folder.below(FILES).makePrivate();
  }

  /** All files are there, under the names that the database reads. */
  async finish(job: number): Promise<void> {
    const folder = await this.#folder();
    await folder.below(FILES).syncFiles();
    await this.#note({ version: 1, job });
    await (await this.#data()).folder.syncDirectory();
  }

  /** Null: there are none, or not all of them. */
  async about(): Promise<About | null> {
    try {
      const folder = await this.#folder();
      // The database can create a directory of this name, too.
      if ((await folder.stat())?.uid !== process.getuid?.()) return null;
      return Value.Parse(About, JSON.parse(await folder.below(ABOUT).readText()));
    } catch {
      return null;
    }
  }

  /** From now on they are to take the place of the data. */
  async order(about: About, generation: Generation): Promise<void> {
    await this.#note({ ...about, generation });
  }

  /** @param clear moves the data aside; it is called until it has succeeded once */
  async moveIn(about: About, clear: () => Promise<void>): Promise<void> {
    if (about.isClear !== true) {
      await clear();
      await this.#note({ ...about, isClear: true });
    }
    const { folder } = await this.#data();
    const from = (await this.#folder()).below(FILES);
    for (const name of await from.list()) await from.below(name).moveTo(folder.below(name));
    await folder.syncDirectory();
  }

  async remove(): Promise<void> {
    const folder = await this.#folder();
    await folder.below(ABOUT).remove();
    await folder.remove();
    this.isInUse = false;
  }

  async #note(about: About): Promise<void> {
    await (await this.#folder()).below(ABOUT).write(`${JSON.stringify(about)}\n`);
  }

  async #folder(): Promise<WorkloadPath> {
    return (await this.#data()).folder.below(FOLDER);
  }
}
