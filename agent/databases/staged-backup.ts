import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type { WorkloadPath } from "#agent/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { Generation } from "#shared/model/engines.ts";

/** Inside the data directory, so that files of any size can be moved by renaming. */
const FOLDER = "muster-restore";
const FILES = "files";
/** Records the restore's progress. Written only once all files are staged. */
const ABOUT = "about.json";

const About = Type.Object({
  version: Type.Literal(1),
  /** The job that requested the restore. */
  job: Type.Integer(),
  /** Set once the restore is committed: the generation that the restored data will have. */
  generation: Type.Optional(Generation),
  /** The previous data has been moved aside. */
  isClear: Type.Optional(Type.Literal(true)),
});
type About = Readonly<Static<typeof About>>;

/** Backup files staged to replace a database's data. Progress is persisted, so an interrupted restore can resume. */
export class StagedBackup {
  readonly #data: () => Promise<DataFiles>;
  /** Whether a task in this agent process is staging files. */
  isInUse = false;

  constructor(options: { readonly data: () => Promise<DataFiles> }) {
    this.#data = options.data;
  }

  /** Creates and returns an empty staging directory. */
  async begin(): Promise<string> {
    this.isInUse = true;
    const folder = await this.#folder();
    await folder.makePrivate();
    return folder.below(FILES).makePrivate();
  }

  /** Marks staging as complete. The files must have the names that the database expects. */
  async finish(job: number): Promise<void> {
    const folder = await this.#folder();
    await folder.below(FILES).syncFiles();
    await this.#note({ version: 1, job });
    await (await this.#data()).folder.syncDirectory();
  }

  /** Returns null if no backup is completely staged. */
  async about(): Promise<About | null> {
    try {
      const folder = await this.#folder();
      // Check the owner, because the database could create a directory of this name too.
      if ((await folder.stat())?.uid !== process.getuid?.()) return null;
      return Value.Parse(About, JSON.parse(await folder.below(ABOUT).readText()));
    } catch {
      return null;
    }
  }

  /** Commits to replacing the database's data with the staged files. */
  async order(about: About, generation: Generation): Promise<void> {
    await this.#note({ ...about, generation });
  }

  /**
   * Moves the staged files into place.
   *
   * @param clear Moves the old data aside. Not called again once it has succeeded.
   */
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
