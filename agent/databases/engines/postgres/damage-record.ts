import { Type } from "typebox";

import { StateFile } from "#agent/databases/engines/state-file.ts";
import { Nullable } from "#shared/model/nullable.ts";

const Damage = Type.Object({
  reason: Nullable(Type.String()),
  /** The time of the last checksum failure that the server has counted. */
  failedAt: Nullable(Type.String()),
});

/** Remembers that a replica's data is damaged, because PostgreSQL forgets its checksum failures in a crash. */
export class DamageRecord {
  readonly #file: StateFile<typeof Damage>;

  constructor(path: string) {
    this.#file = new StateFile(path, { schema: Damage, defaults: { reason: null, failedAt: null } });
  }

  /** Takes the server's last checksum failure. Returns what is damaged, or null. */
  async observe(failedAt: string | null): Promise<string | null> {
    if (failedAt !== null && failedAt !== (await this.#file.read()).failedAt)
      await this.#change({ reason: "a page has failed its checksum", failedAt });
    return (await this.#file.read()).reason;
  }

  /** Null: a backup has verified every page, or the data is being replaced. */
  set(reason: string | null): Promise<void> {
    return this.#change({ reason });
  }

  /** On a full or failing disk, the record stays in memory. */
  #change(changes: Partial<Type.Static<typeof Damage>>): Promise<void> {
    return this.#file.change(changes).catch(() => {});
  }
}
