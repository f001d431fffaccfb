import { Type, type Static } from "typebox";

import { DiskTemplate } from "#shared/model/instance-reports.ts";
import { Nullable } from "#shared/model/nullable.ts";

// The parts of Ganeti remote API responses (docs/api/ganeti.md) that the CLI reads.

export const DISK_TEMPLATE_NAMES: readonly string[] = DiskTemplate.enum;

/** An instance as Ganeti's API reports it. Sizes are in MiB. */
export const GanetiInstance = Type.Object({
  name: Type.String(),
  status: Type.String(),
  /** The instance's desired state: `up`, `down` or `offline`. */
  admin_state: Type.String(),
  pnode: Nullable(Type.String()),
  snodes: Type.Optional(Type.Array(Type.String())),
  /** Status of the instance's replica. Only in single-instance responses. */
  replica: Type.Optional(Type.String()),
  os: Type.String(),
  disk_template: Type.String(),
  "disk.sizes": Type.Array(Type.Number()),
  "nic.ips": Type.Array(Nullable(Type.String())),
  "nic.macs": Type.Array(Type.String()),
  beparams: Type.Object({ minmem: Type.Number(), maxmem: Type.Number(), vcpus: Type.Number() }),
  custom_osparams: Type.Record(Type.String(), Type.String()),
  uuid: Type.String(),
  tags: Type.Array(Type.String()),
  custom_hvparams: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  /** The instance's current problem, and the host port it listens on. Only in single-instance responses. */
  trouble: Type.Optional(Type.String()),
  port: Type.Optional(Type.Number()),
  /** The instance's last unexpected exit; `time` is in Unix seconds. Only in single-instance responses. */
  last_end: Type.Optional(
    Type.Object({ reason: Type.String(), time: Type.Number(), output: Type.Array(Type.String()) }),
  ),
});
export type GanetiInstance = Readonly<Static<typeof GanetiInstance>>;

export const GanetiInstances = Type.Array(GanetiInstance);

export const GanetiInfo = Type.Object({ enabled_disk_templates: Type.Array(Type.String()) });

/** Ganeti's error body. Some characters in `message` are escaped as HTML entities. */
export const GanetiErrorBody = Type.Object({ code: Type.Number(), message: Type.String() });

// Resource usage of instances, in the native API (docs/api/native.md).

const Measurement = Nullable(Type.Number({ minimum: 0 }));

/** Resource usage; null means unknown. CPU seconds and I/O are cumulative since the instance started. */
export const Usage = Type.Object({
  measured_at_ms: Type.Number(),
  memory_bytes: Measurement,
  /** Average number of CPUs in use since the previous measurement. */
  cpus: Measurement,
  cpu_seconds: Measurement,
  disk_used_bytes: Measurement,
  disk_read_bytes: Measurement,
  disk_written_bytes: Measurement,
  network_received_bytes: Measurement,
  network_sent_bytes: Measurement,
});
export type Usage = Readonly<Static<typeof Usage>>;

export const UsageOfInstance = Type.Object({
  name: Type.String(),
  uuid: Type.String(),
  host: Nullable(Type.String()),
  usage: Nullable(Usage),
  /** Why the instance's resource usage is unavailable. */
  reason: Nullable(Type.String()),
});
export type UsageOfInstance = Readonly<Static<typeof UsageOfInstance>>;

export const UsageList = Type.Object({ instances: Type.Array(UsageOfInstance) });

// Consoles of instances, in the native API (docs/api/native.md).

export const CONSOLE_INPUT_BYTES_MAX = 48 * 1024;

export const ConsoleKindName = Type.Enum(["serial", "vnc"]);
export const ConsoleRequest = Type.Union([
  Type.Object({ kind: Type.Optional(ConsoleKindName) }),
  Type.Null(),
]);
export const OpenedConsole = Type.Object({
  session: Type.String(),
  read_only: Type.Optional(Type.Boolean()),
});
/** Console input, base64-encoded. */
export const ConsoleInput = Type.Object({
  data: Type.String({ maxLength: (CONSOLE_INPUT_BYTES_MAX / 3) * 4, pattern: "^[A-Za-z0-9+/]*={0,2}$" }),
});
export const ConsolePiece = Type.Object({
  /** Base64 console output; empty if the poll timed out without any. */
  data: Type.String(),
  /** Offset for the next read of console output. */
  next: Type.Integer(),
  /** Why the console session ended; null while it is open. */
  ended: Nullable(Type.String()),
});
