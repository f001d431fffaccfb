import { Type, type Static } from "typebox";

import { DiskTemplate } from "#shared/model/instances.ts";

// What the command line reads of Ganeti's remote API (docs/api/ganeti.md).

export const DISK_TEMPLATE_NAMES: readonly string[] = DiskTemplate.enum;

const OrNull = <S extends Type.TSchema>(schema: S) => Type.Union([schema, Type.Null()]);

/** Sizes in MiB. */
export const GanetiInstance = Type.Object({
  name: Type.String(),
  status: Type.String(),
  /** What somebody wants of it: up, down or offline. */
  admin_state: Type.String(),
  pnode: OrNull(Type.String()),
  os: Type.String(),
  disk_template: Type.String(),
  "disk.sizes": Type.Array(Type.Number()),
  "nic.ips": Type.Array(OrNull(Type.String())),
  "nic.macs": Type.Array(Type.String()),
  beparams: Type.Object({ minmem: Type.Number(), maxmem: Type.Number(), vcpus: Type.Number() }),
  custom_osparams: Type.Record(Type.String(), Type.String()),
  uuid: Type.String(),
  tags: Type.Array(Type.String()),
  /** How its program has ended when nobody had asked it to; of one that is asked for alone. Time in seconds since 1970. */
  last_end: Type.Optional(
    Type.Object({ reason: Type.String(), time: Type.Number(), output: Type.Array(Type.String()) }),
  ),
});
export type GanetiInstance = Readonly<Static<typeof GanetiInstance>>;

export const GanetiInstances = Type.Array(GanetiInstance);

/** The message has HTML's entities for some characters. */
export const GanetiRefusal = Type.Object({ code: Type.Number(), message: Type.String() });
