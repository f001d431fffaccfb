import { Type, type Static } from "typebox";

import { Nullable } from "./nullable.ts";

// What a host gossips about its containers' volumes.

export const VOLUME_REPORTS_MAX = 256;
export const VOLUME_WHY_CHARS_MAX = 200;

const Why = Type.String({ maxLength: VOLUME_WHY_CHARS_MAX });

/** A volume, as its owner reports it. */
export const VolumeReport = Type.Object({
  id: Type.String({ maxLength: 128 }),
  /**
   * `idle`: nothing uses it. `plain`: it is in use without the programs that replicate, so it can get a replica only at
   * its users' next start. `alone`: writes go to this host's copy only. `mirrored`: they go to the replica too.
   */
  mode: Type.Enum(["idle", "plain", "alone", "mirrored"]),
  /** What its files took at the last measurement, in MiB. */
  usedMib: Type.Optional(Type.Integer({ minimum: 0 })),
  /** While its replica is resynced: the percentage that has been compared. */
  resynced: Type.Optional(Type.Integer({ minimum: 0, maximum: 100 })),
  /** Why the last attempt to serve, grow or resync it failed. */
  why: Type.Optional(Why),
  /**
   * `copy`: this host's copy fails requests, or is lost. `control`: the agent fails to start it or to change how it is
   * served. The replica's host acts on these, because an owner with a full disk or no link to the leader commits nothing.
   */
  fault: Type.Optional(Type.Enum(["copy", "control"])),
  /** For a named volume with scheduled backups; see `InstanceReport`. */
  newestBackupAt: Type.Optional(Nullable(Type.Integer({ minimum: 0 }))),
  backupError: Type.Optional(Why),
});
export type OwnerFault = NonNullable<VolumeReport["fault"]>;
export type VolumeReport = Readonly<Static<typeof VolumeReport>>;

export const HostVolumes = Type.Object({
  /** Why this host can neither send nor keep replicas. Absent if it can. */
  whyNoReplicas: Type.Optional(Why),
  reports: Type.Array(VolumeReport, { maxItems: VOLUME_REPORTS_MAX }),
});
export type HostVolumes = Readonly<Static<typeof HostVolumes>>;
