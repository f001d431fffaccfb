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
  snodes: Type.Optional(Type.Array(Type.String())),
  /** How its replica is; of one that is asked for alone. */
  replica: Type.Optional(Type.String()),
  os: Type.String(),
  disk_template: Type.String(),
  "disk.sizes": Type.Array(Type.Number()),
  "nic.ips": Type.Array(OrNull(Type.String())),
  "nic.macs": Type.Array(Type.String()),
  beparams: Type.Object({ minmem: Type.Number(), maxmem: Type.Number(), vcpus: Type.Number() }),
  custom_osparams: Type.Record(Type.String(), Type.String()),
  uuid: Type.String(),
  tags: Type.Array(Type.String()),
  custom_hvparams: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  /** What is wrong with it, and the port of its host at which it answers; of one that is asked for alone. */
  trouble: Type.Optional(Type.String()),
  port: Type.Optional(Type.Number()),
  /** How its program has ended when nobody had asked it to; of one that is asked for alone. Time in seconds since 1970. */
  last_end: Type.Optional(
    Type.Object({ reason: Type.String(), time: Type.Number(), output: Type.Array(Type.String()) }),
  ),
});
export type GanetiInstance = Readonly<Static<typeof GanetiInstance>>;

export const GanetiInstances = Type.Array(GanetiInstance);

export const GanetiInfo = Type.Object({ enabled_disk_templates: Type.Array(Type.String()) });

/** The message has HTML's entities for some characters. */
export const GanetiRefusal = Type.Object({ code: Type.Number(), message: Type.String() });

// What instances use, in the native API (docs/api/native.md).

const Figure = OrNull(Type.Number({ minimum: 0 }));

/** Null: nobody can tell. Seconds and traffic are sums since its start. */
export const Usage = Type.Object({
  measured_at_ms: Type.Number(),
  memory_bytes: Figure,
  /** Processors that it has kept busy since the measurement before. */
  cpus: Figure,
  cpu_seconds: Figure,
  disk_used_bytes: Figure,
  disk_read_bytes: Figure,
  disk_written_bytes: Figure,
  network_received_bytes: Figure,
  network_sent_bytes: Figure,
});
export type Usage = Readonly<Static<typeof Usage>>;

export const UsageOfInstance = Type.Object({
  name: Type.String(),
  uuid: Type.String(),
  host: OrNull(Type.String()),
  usage: OrNull(Usage),
  /** Why there is none. */
  reason: OrNull(Type.String()),
});
export type UsageOfInstance = Readonly<Static<typeof UsageOfInstance>>;

export const UsageList = Type.Object({ instances: Type.Array(UsageOfInstance) });

// Consoles of instances, in the native API (docs/api/native.md).

/** What one request may bring. Bytes. */
export const CONSOLE_INPUT_BYTES_MAX = 48 * 1024;

export const ConsoleKindName = Type.Enum(["serial", "vnc"]);
export const ConsoleRequest = Type.Union([
  Type.Object({ kind: Type.Optional(ConsoleKindName) }),
  Type.Null(),
]);
export const OpenedConsole = Type.Object({
  session: Type.String(),
  /** What is typed goes nowhere. */
  read_only: Type.Optional(Type.Boolean()),
});
/** In base64. */
export const ConsoleInput = Type.Object({
  data: Type.String({ maxLength: (CONSOLE_INPUT_BYTES_MAX / 3) * 4, pattern: "^[A-Za-z0-9+/]*={0,2}$" }),
});
export const ConsolePiece = Type.Object({
  /** In base64; empty: nothing has come for a while. */
  data: Type.String(),
  /** Where to ask from next. */
  next: Type.Integer(),
  /** Why nothing more will come. */
  ended: OrNull(Type.String()),
});
