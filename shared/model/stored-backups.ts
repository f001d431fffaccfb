import { Type, type Static } from "typebox";

import { Nullable } from "./nullable.ts";

const Text = Type.String({ maxLength: 4096 });
const Bytes = Type.Integer({ minimum: 0 });

/** The format of a backup whose files are encrypted. Versions before 0.4 neither list nor restore it. */
export const ENCRYPTED_VERSION = 2;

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
});
export type StoredBackup = Readonly<Static<typeof StoredBackup>>;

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
