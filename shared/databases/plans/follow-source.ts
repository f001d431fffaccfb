import { Type, type Static } from "typebox";

import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { whyNotRestorable } from "#shared/databases/backup-policy.ts";
import { DATABASES_OPTION, logicalDatabasesOf } from "#shared/databases/redis-start-options.ts";

// A database can begin as replicas of an external Redis, its source. Each replica follows the source directly, and the
// leader elects no primary. The cut-over removes the source; the set's first election then picks the most advanced one.

/** The host task that waits for a replica of a source. */
export const SOURCE_TASK = "databases.await_source";

export const SourceTaskParams = Type.Object({
  node: Uuid,
  /** `synced`: the first full sync is over. `final`: the source gets no more writes, and the replica has them all. */
  until: Type.Enum(["synced", "final"]),
});
export type SourceTaskParams = Readonly<Static<typeof SourceTaskParams>>;

const TIMEOUTS_MS = { synced: 6 * 3_600_000, final: 120_000 };

export function sourceStep(
  nodes: readonly { readonly uuid: string; readonly peer: MemberId }[],
  until: SourceTaskParams["until"],
): StepSpec {
  const tasks = nodes.map(({ uuid: node, peer }) => ({ peer, params: { node, until } }));
  return { do: "hosts", work: SOURCE_TASK, timeout_ms: TIMEOUTS_MS[until], tasks };
}

export interface SourceFacts {
  readonly version: string;
  readonly position: string;
  readonly memoryBytes: number;
  /** The number of logical databases that its keys need. */
  readonly databases: number;
}

/** Returns why a replica with this version and these options could not hold a source's data, or null. */
export function whyNotFollowable(
  { version: engineVersion, memoryBytes, databases }: SourceFacts,
  replica: { readonly version: string; readonly cfg: Readonly<Record<string, unknown>> },
): string | null {
  if (databases > logicalDatabasesOf(replica.cfg))
    return `it has keys in database ${databases - 1}; add --option ${DATABASES_OPTION}=${databases}`;
  return whyNotRestorable(
    { engine: "redis", engineVersion, memoryBytes },
    { engine: "redis", ...replica },
    "its data",
  );
}
