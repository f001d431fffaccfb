import type { Source } from "#shared/databases/desired-state.ts";
import type { RedisContext } from "./driver-context-type.ts";
import type { Info } from "./parse-info.ts";
import { openSyncGate } from "./sync-gate.ts";

/** A replica's link to the external Redis that its database follows. */
export class SourceLink {
  #source: Source | null = null;

  /** Runs before the replica is pointed at the source. Returns the names of the changed options. */
  async configure({ redis }: RedisContext, source: Source | null): Promise<readonly string[]> {
    this.#source = source;
    return source === null ? [] : openSyncGate(redis, source.login);
  }

  /** Runs with each status report. Returns a warning for the operator, or null. */
  async reconcile(_database: RedisContext, info: Info): Promise<string | null> {
    if (this.#source === null || info.get("master_link_status") === "up") return null;
    return `the replica is not in sync with ${this.#source.address}`;
  }
}
