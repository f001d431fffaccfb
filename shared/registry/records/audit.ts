import { Type, type Static } from "typebox";

import { At, Count } from "#shared/registry/records/fields.ts";

/** The level since which the registry notes who changed what. */
export const AUDIT_SINCE = 3;
export const VIA_CHARS_MAX = 160;

/** The level since which the audit also has events that change no record. */
export const AUDIT_EVENTS_SINCE = 4;
export const AUDIT_EVENTS = ["console.open", "leader.transfer", "secret.read", "login.refused"] as const;
export type AuditEvent = (typeof AUDIT_EVENTS)[number];
export const AUDIT_OBJECTS_MAX = 4;
export const AUDIT_NAME_CHARS_MAX = 80;

/** How a caller asked for a command. */
export const Via = Type.Object({
  api: Type.String({ maxLength: 16 }),
  /** Method and path, without query and secrets. */
  request: Type.String({ maxLength: VIA_CHARS_MAX }),
  /** Id of the login token that stood for a password. */
  token: Type.Optional(Type.String({ maxLength: 64 })),
});
export type Via = Readonly<Static<typeof Via>>;

/** One change or event that a caller has caused. It names things and holds none of their values, so no secret gets into it. */
export const AuditEntry = Type.Object({
  /** Counts them. */
  id: Count,
  at: At,
  by: Type.String(),
  /** Name of the host whose agent took the request. */
  host: Type.String(),
  /** Null: a host has joined, which it does over the mesh. */
  via: Type.Union([Via, Type.Null()]),
  /** Type of the command; of a job, the name of its first operation. */
  action: Type.String(),
  /** The first few records that it touched, as `topic/name`. */
  objects: Type.Array(Type.String()),
});
export type AuditEntry = Readonly<Static<typeof AuditEntry>>;
