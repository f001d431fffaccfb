import { Type, type Static } from "typebox";

import { BACKUP_OWNERS, type Findings } from "#shared/lib/backup-choice.ts";
import { Nullable } from "./nullable.ts";

const Text = Type.String({ maxLength: 4096 });
const Bytes = Type.Integer({ minimum: 0 });

/** The format of a backup whose files are encrypted. Versions before 0.4 neither list nor restore it. */
export const ENCRYPTED_VERSION = 2;

/** What a listing finds out about a backup. These fields are never stored, and are ignored in backup.json. */
const BackupFindings = {
  /** Whether the backup key vouches for the manifest. Absent if no key is set. */
  authenticated: Type.Optional(Type.Boolean()),
  /** Why the backup cannot be restored now, such as a missing or archived file. Phrased to follow its id. */
  problem: Type.Optional(Text),
};

/** Removes a listing's findings from a manifest whose source is not trusted with them. */
export function withoutFindings<M extends Findings>(manifest: M): M {
  const { authenticated: _authenticated, problem: _problem, ...stored } = manifest;
  return stored as M;
}

/** The fields that the manifests of database backups and instance backups share. */
export const StoredBackup = Type.Object({
  version: Type.Enum([1, ENCRYPTED_VERSION]),
  /** The backup's id, which is also used as a directory name. */
  id: Type.String({ pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,400}$" }),
  /** Name of the host that took the backup. */
  host: Text,
  /** Backup time in milliseconds since the epoch. */
  at: Type.Integer(),
  bytes: Bytes,
  /** Checksum over the names, sizes and checksums of all the backup's files. */
  sha256: Text,
  files: Type.Array(
    Type.Object({
      name: Type.String({ pattern: "^(?!/)(?!.*(?:^|/)\\.\\.(?:/|$))", maxLength: 1024 }),
      bytes: Bytes,
      sha256: Type.String(),
    }),
    { maxItems: 100_000 },
  ),
  /** The job that requested the backup, or null for a scheduled one. */
  job: Nullable(Type.Integer()),
  /** Authenticates the other fields with the backup key. Absent without a key, and before 0.6. */
  mac: Type.Optional(Text),
  ...BackupFindings,
});
export type StoredBackup = Readonly<Static<typeof StoredBackup>>;

/** The fields of an API listing that say whether a backup can be relied on. */
export const BackupStanding = { owner: Type.Optional(Type.Enum(BACKUP_OWNERS)), ...BackupFindings };

/** Older ancestors are forgotten; their backups then count as another incarnation's. */
export const ANCESTORS_MAX = 100;

const Tag = Type.String({ pattern: "^[a-z0-9]{10}$" });

/** Which backups belong to a recovered cluster; see shared/registry/queries/backup-ids.ts. */
export const Ancestry = Type.Object({
  /** The random tag of this incarnation's backups. */
  tag: Tag,
  /** The incarnations that this one descends from, oldest first, each with the time of the recovery from it. */
  ancestors: Type.Array(Type.Object({ tag: Tag, untilMs: Type.Integer() }), { maxItems: ANCESTORS_MAX }),
  /** Set if agents before 0.6 could join after the recovery: on any host but the recovering one, until the rules level rose. */
  olderAgents: Type.Optional(Type.Object({ except: Text, untilMs: Type.Optional(Type.Integer()) })),
});
export type Ancestry = Readonly<Static<typeof Ancestry>>;

/** Selects backups to delete: those before `beforeMs`, and the oldest while space is short. Never the newest. */
export function backupsToRemove(
  backups: readonly Pick<StoredBackup, "id" | "at" | "bytes">[],
  { beforeMs, lacksBytes }: { readonly beforeMs: number; readonly lacksBytes: number },
): readonly string[] {
  let missingBytes = lacksBytes;
  return backups
    .toSorted((a, b) => a.at - b.at)
    .slice(0, -1)
    .filter(({ at, bytes }) => {
      const isRemoved = at < beforeMs || missingBytes > 0;
      if (isRemoved) missingBytes -= bytes;
      return isRemoved;
    })
    .map(({ id }) => id);
}
