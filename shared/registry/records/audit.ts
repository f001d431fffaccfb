import { Type, type Static } from "typebox";

import { Timestamp, Count } from "./shared-field-schemas.ts";

export const VIA_CHARS_MAX = 160;

export const AUDIT_EVENTS = [
  "console.open",
  "instance.exec",
  "leader.transfer",
  "secret.read",
  "login.refused",
  "volume.import",
  "volume.export",
] as const;
export type AuditEvent = (typeof AUDIT_EVENTS)[number];
export const AUDIT_OBJECTS_MAX = 4;
export const AUDIT_NAME_CHARS_MAX = 80;

/** The API request that caused a command. */
export const Via = Type.Object({
  api: Type.String({ maxLength: 16 }),
  /** HTTP method and path of the audited request, without query and secrets. */
  request: Type.String({ maxLength: VIA_CHARS_MAX }),
  /** ID of the login token used instead of a password. */
  token: Type.Optional(Type.String({ maxLength: 64 })),
});
export type Via = Readonly<Static<typeof Via>>;

/** A change or event caused by a client. Holds object names but no values, so it contains no secrets. */
export const AuditEntry = Type.Object({
  id: Count,
  at: Timestamp,
  by: Type.String(),
  /** Name of the host whose agent took the request. */
  host: Type.String(),
  /** The audited API request. Null for host joins, which arrive over the mesh rather than the API. */
  via: Type.Union([Via, Type.Null()]),
  /** The audited command's type or, for a job, the name of its first operation. */
  action: Type.String(),
  /** The first few records that the audited action affected, as `topic/name`. */
  objects: Type.Array(Type.String()),
});
export type AuditEntry = Readonly<Static<typeof AuditEntry>>;
