import { Type, type Static } from "typebox";

import { InstanceKind } from "./instance-reports.ts";

export const RetainedId = Type.String({ pattern: String.raw`^[\w-]{1,128}(?:\.\d{1,16})?$` });

const RetainedDisk = Type.Object({
  uuid: Type.String({ pattern: String.raw`^[\w-]{1,128}$` }),
  /** In MiB. */
  size: Type.Integer({ minimum: 0 }),
  /** Where the instance had the disk. A host knows none of these for a disk that was taken from its instance. */
  position: Type.Optional(Type.Integer({ minimum: 0 })),
  name: Type.Optional(Type.String()),
  mount: Type.Optional(Type.String()),
});
export type RetainedDisk = Readonly<Static<typeof RetainedDisk>>;

/** Files of an instance that a host has moved aside together, and that are restored together. */
export const RetainedFiles = Type.Object({
  /** `entry`, or the UUID of a disk that was taken from its instance. A plan can predict both. */
  id: RetainedId,
  /** The directory that holds the files; see `retainedEntryOf`. */
  entry: RetainedId,
  /** The instance's name and kind at that time. */
  instance: Type.String({ maxLength: 253 }),
  kind: InstanceKind,
  at: Type.Number(),
  disks: Type.Array(RetainedDisk, { maxItems: 64 }),
  hasHome: Type.Boolean(),
});
export type RetainedFiles = Readonly<Static<typeof RetainedFiles>>;

/** Names the directory for the retained files of one installation of an instance. */
export function retainedEntryOf({
  uuid,
  installed,
}: {
  readonly uuid: string;
  readonly installed: number;
}): string {
  return `${uuid}.${installed}`;
}
