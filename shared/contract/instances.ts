import { Type, type Static } from "typebox";

import { DiskTemplate } from "#shared/model/instance-reports.ts";
import { Nullable } from "#shared/model/nullable.ts";

export const DISK_TEMPLATE_NAMES: readonly string[] = DiskTemplate.enum;

// Resource usage of instances, in the native API (docs/reference/api/native.md).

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

// Consoles of instances, in the native API (docs/reference/api/native.md).

export const CONSOLE_INPUT_BYTES_MAX = 48 * 1024;
/** The limit for input that is sent as bytes. In base64, it fits into a mesh frame. */
export const SESSION_INPUT_BYTES_MAX = 512 * 1024;

export const ConsoleKindName = Type.Enum(["serial", "vnc"]);
export const ConsoleRequest = Type.Union([
  Type.Object({ kind: Type.Optional(ConsoleKindName) }),
  Type.Null(),
]);
const TerminalCells = Type.Integer({ minimum: 1, maximum: 65_535 });
export const ExecRequest = Type.Object({
  command: Type.Array(Type.String({ pattern: "^[^\\u0000]*$" }), { minItems: 1, maxItems: 1024 }),
  terminal: Type.Optional(Type.Object({ rows: TerminalCells, columns: TerminalCells })),
});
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
