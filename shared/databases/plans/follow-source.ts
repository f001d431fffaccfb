import { Type, type Static } from "typebox";

import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";

// A database can begin as replicas of an external Redis, its source. Each replica follows the source directly, and the
// leader elects no primary. The cut-over removes the source; the set's first election then picks the most advanced one.

/** The host task that waits for a replica of a source. */
export const SOURCE_TASK = "databases.await_source";

export const SourceTaskParams = Type.Object({
  node: Uuid,
  /** `synced`: the replica has caught up. `final`: the source gets no more writes, and the replica has them all. */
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
