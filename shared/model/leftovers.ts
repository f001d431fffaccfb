import { Type, type Static } from "typebox";

import { formatBytes } from "#shared/lib/human-readable-format.ts";

// Leftovers are copies of data that, unlike retained files, never expire.

export const DELETE_LEFTOVER_TASK = "leftovers.delete";

/** A replica's directory `NAME.former`, an instance's export, or the backups of a deleted database, instance or volume. */
export const LeftoverKind = Type.Enum(["former", "export", "database", "instance", "volume"]);
export type LeftoverKind = Static<typeof LeftoverKind>;

/** Selects a leftover on a host. */
export const LeftoverKey = Type.Object({
  kind: LeftoverKind,
  /** The directory's name, or the UUID of what was deleted. */
  name: Type.String({ minLength: 1, maxLength: 4096 }),
  /** When the directory was last written, or the newest backup taken. A later leftover may get the same name. */
  at: Type.Integer(),
});
export type LeftoverKey = Readonly<Static<typeof LeftoverKey>>;

export const LeftoverDirectory = Type.Object({
  ...LeftoverKey.properties,
  bytes: Type.Integer({ minimum: 0 }),
});
export type LeftoverDirectory = Readonly<Static<typeof LeftoverDirectory>>;

export const Leftover = Type.Object({
  id: Type.String(),
  kind: LeftoverKind,
  /** The name of the database, instance or volume that the data is from. */
  of: Type.String(),
  at_ms: Type.Integer(),
  bytes: Type.Integer(),
  /** The number of backups; 0 for a directory. */
  backups: Type.Integer(),
  /** The hosts that have the leftover, or that found it in a bucket or on a share. */
  hosts: Type.Array(Type.String()),
});
export type Leftover = Static<typeof Leftover>;

const NOUNS: Readonly<Record<LeftoverKind, readonly [string, string]>> = {
  former: ["former replica", "former replicas"],
  export: ["export", "exports"],
  database: ["deleted database", "deleted databases"],
  instance: ["deleted instance", "deleted instances"],
  volume: ["deleted volume", "deleted volumes"],
};

/** Describes leftovers of one kind like `1.2 GiB in 3 exports`. */
export function summarizeLeftovers(kind: LeftoverKind, all: readonly Pick<Leftover, "bytes">[]): string {
  const size = formatBytes(all.reduce((sum, { bytes }) => sum + bytes, 0));
  const what = `${all.length} ${NOUNS[kind][all.length === 1 ? 0 : 1]}`;
  return kind === "former" || kind === "export" ? `${size} in ${what}` : `${size} in backups of ${what}`;
}
