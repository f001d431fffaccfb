import { Type, type Static } from "typebox";

import { Sha256 } from "./images.ts";
import { Nullable } from "./nullable.ts";
import { Ancestry, StoredBackup } from "./stored-backups.ts";

const Count = Type.Integer({ minimum: 0 });
const Text = Type.String({ maxLength: 4096 });

const Common = {
  ...StoredBackup.properties,
  clusterId: Text,
  /** A digest of the backup key that encrypts the files, or null if none does. */
  keyId: Nullable(Text),
};

/** Manifest of a registry backup in the backup store. An encrypted one also has the login keys. */
export const RegistryBackup = Type.Object({
  ...Common,
  clusterName: Text,
  incarnation: Count,
  /** The incarnations that this one descends from. Absent unless it was recovered by 0.6 or later. */
  ancestors: Type.Optional(Ancestry.properties.ancestors),
  /** Index of the last log entry in the backup. */
  index: Count,
  /** Checksums of the image files that the backup's images need. */
  images: Type.Array(Sha256, { maxItems: 100_000 }),
});
export type RegistryBackup = Readonly<Static<typeof RegistryBackup>>;

/** Manifest of an image file in the backup store. All registry backups of its cluster share it. */
export const ImageBackup = Type.Object({ ...Common, checksum: Sha256 });
export type ImageBackup = Readonly<Static<typeof ImageBackup>>;

/** The backup store that a cluster is recovered from. The fields are named like the settings `database.backup_*`. */
export const RecoveryStore = Type.Partial(
  Type.Object({
    path: Text,
    s3_endpoint: Text,
    s3_bucket: Type.String({ pattern: "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$" }),
    s3_prefix: Type.String({ maxLength: 256 }),
    s3_region: Type.String({ pattern: "^[A-Za-z0-9-]{1,64}$" }),
    s3_address: Type.Enum(["path", "host"]),
    /** The contents of the two key files. They are neither stored nor logged. */
    s3_key: Type.String({ maxLength: 65_536 }),
    encryption_key: Type.String({ maxLength: 65_536 }),
    /** ID of the registry backup to use, instead of the newest. */
    backup: Text,
  }),
);
export type RecoveryStore = Readonly<Static<typeof RecoveryStore>>;

export const S3_DEFAULTS = { prefix: "muster", region: "us-east-1", address: "path" } as const;

/** What a recovery after the loss of all hosts would lack: everything, the registry, or the login keys. */
export type BackupGap = "on_hosts" | "registry_off" | "no_key";

/** Parses an object store's URL. Returns the rule that it breaks, if any. */
export function parseS3Endpoint(text: string): URL | string {
  const url = URL.parse(text);
  const isPlain = url !== null && /^https?:$/.test(url.protocol) && url.href === `${url.origin}/`;
  return isPlain ? url : "must be a URL like https://s3.example.com, without a path or credentials";
}
