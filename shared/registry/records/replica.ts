import { Type, type Static } from "typebox";

import { Count, Id } from "./shared-field-schemas.ts";

/** The copy of a VM's disks, or of a volume, on a second host; see shared/registry/reducers/replica-states.ts. */
export const Replica = Type.Object({
  host: Id,
  /**
   * `mirrored`: the replica has every acknowledged write. `equal`: in addition, the writer has stopped and had no
   * writes in flight. `behind`: any data may be missing.
   */
  state: Type.Enum(["behind", "mirrored", "equal"]),
  /** Log index at which replication last restarted. Host reports for an earlier epoch are ignored. */
  epoch: Count,
  /** Log index at which the replica was requested; older data on its host is invalid. Absent once fully synced. */
  madeAt: Type.Optional(Count),
});
export type Replica = Readonly<Static<typeof Replica>>;
