import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { Generation } from "#shared/model/engine-status.ts";

/** A backup to restore is staged inside the data directory, so that files of any size move by renaming. */
const DIRECTORY = "muster-restore";
const FILES = "files";
/** The file that records a backup restore's progress. Written only once all files are staged. */
const METADATA_FILE = "about.json";

const Metadata = Type.Object({
  version: Type.Literal(1),
  job: Type.Integer(),
  /** Set once the restore is committed: the generation that the restored data will have. */
  generation: Type.Optional(Generation),
  /** Set once the restore has moved the database's previous data aside. */
  isClear: Type.Optional(Type.Literal(true)),
});
type Metadata = Readonly<Static<typeof Metadata>>;

/** Backup files staged to replace a database's data. Progress is persisted, so an interrupted restore can resume. */
export class StagedBackup {
  readonly #data: () => Promise<DataFiles>;
  /** Whether a task in this agent process is staging backup files for a restore. */
  isInUse = false;

  constructor(options: { readonly data: () => Promise<DataFiles> }) {
    this.#data = options.data;
  }

  /** Creates and returns an empty staging directory for a backup to restore. */
  async begin(): Promise<string> {
    this.isInUse = true;
    const directory = await this.#directory();
    await directory.makePrivate();
    return directory.below(FILES).makePrivate();
  }

  /** Marks the backup as completely staged. Its files must have the names that the database expects. */
  async finish(job: number): Promise<void> {
    const directory = await this.#directory();
    await directory.below(FILES).syncFiles();
    await this.#writeMetadata({ version: 1, job });
    await (await this.#data()).directory.syncDirectory();
  }

  /** Reads the restore's progress record. Returns null if no backup is completely staged. */
  async readMetadata(): Promise<Metadata | null> {
    try {
      const directory = await this.#directory();
      // Check the staging directory's owner, because the database could create one of this name too.
      if ((await directory.stat())?.uid !== process.getuid?.()) return null;
      return Value.Parse(Metadata, JSON.parse(await directory.below(METADATA_FILE).readText()));
    } catch {
      return null;
    }
  }

  async commit(metadata: Metadata, generation: Generation): Promise<void> {
    await this.#writeMetadata({ ...metadata, generation });
  }

  /** Moves the staged files into place. `clear` moves the old data aside, and is not repeated after success. */
  async moveIn(metadata: Metadata, clear: () => Promise<void>): Promise<void> {
    if (metadata.isClear !== true) {
      await clear();
      await this.#writeMetadata({ ...metadata, isClear: true });
    }
    const { directory } = await this.#data();
    const from = (await this.#directory()).below(FILES);
    for (const name of await from.list()) await from.below(name).moveTo(directory.below(name));
    await directory.syncDirectory();
  }

  async remove(): Promise<void> {
    const directory = await this.#directory();
    await directory.below(METADATA_FILE).remove();
    await directory.remove();
    this.isInUse = false;
  }

  async #writeMetadata(metadata: Metadata): Promise<void> {
    await (await this.#directory()).below(METADATA_FILE).write(`${JSON.stringify(metadata)}\n`);
  }

  async #directory(): Promise<WorkloadPath> {
    return (await this.#data()).directory.below(DIRECTORY);
  }
}
