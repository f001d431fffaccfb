import { Type, type Static } from "typebox";

/** Where a host stores backups. Those on the `host` are lost with it. */
export const BackupPlace = Type.Enum(["bucket", "share", "host"]);
export type BackupPlace = Static<typeof BackupPlace>;

/** What a host gossips about its backup store. */
export const BackupStoreReport = Type.Object({
  place: BackupPlace,
  /** Hours between the backups of a database that has no interval of its own; 0 if there are none. */
  databaseIntervalH: Type.Number({ minimum: 0 }),
  /** Set in a trial cluster, whose backups are not expected to leave the machine. */
  isTrial: Type.Optional(Type.Literal(true)),
  /** Set if a key file that the host's settings name is missing, unreadable or malformed. */
  lacksKeys: Type.Optional(Type.Literal(true)),
});
export type BackupStoreReport = Readonly<Static<typeof BackupStoreReport>>;
