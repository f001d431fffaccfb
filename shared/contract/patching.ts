import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { RebootObstacle } from "#shared/model/reboot-obstacle.ts";
import { OutdatedWorkload } from "#shared/model/replaced-files.ts";

export { describeDefaults } from "#shared/model/start-defaults.ts";

export const OutdatedQuery = Type.Object({
  host: Type.Optional(Type.String({ maxLength: 253, description: "Ask only this host." })),
});

export const PlannedRestart = Type.Object({
  ...OutdatedWorkload.properties,
  /** Set for a VM that gets a new QEMU by a live migration. */
  migrates: Type.Boolean(),
  /** What the restart interrupts, as a sentence. Null if clients are served throughout. */
  downtime: Nullable(Type.String()),
});
export type PlannedRestart = Readonly<Static<typeof PlannedRestart>>;

export const OutdatedList = Type.Object({
  workloads: Type.Array(PlannedRestart),
  /** The hosts whose processes are unknown, other than those with the role `offline`. */
  unchecked: Type.Array(Type.Object({ host: Type.String(), why: Type.String() })),
});
export type OutdatedList = Readonly<Static<typeof OutdatedList>>;

export const RebootCheck = Type.Object({ host: Type.String(), obstacles: Type.Array(RebootObstacle) });
export type RebootCheck = Readonly<Static<typeof RebootCheck>>;
