import { Type, type Static } from "typebox";

// Schemas of the audit log: GET /muster/v1/audit.

const text = (description: string) => Type.String({ description });
const textOrNull = (description: string) => Type.Union([Type.String(), Type.Null()], { description });

export const AuditQuery = Type.Object({
  user: Type.Optional(text("Return only entries for this user.")),
  about: Type.Optional(text("Return only entries with this string in their request, action or objects.")),
  since_ms: Type.Optional(Type.Integer({ minimum: 0 })),
  limit: Type.Optional(
    Type.Integer({ minimum: 1, description: "How many of the newest entries to return. Default: 100." }),
  ),
});

export const AuditEntry = Type.Object({
  id: Type.Integer(),
  at_ms: Type.Integer(),
  user: text("The caller's user name: `local` on the unix socket, `-` for refused logins."),
  token: textOrNull("ID of the login token that was sent."),
  host: text("The host whose agent received the request."),
  api: textOrNull("The API that was called. Null if the entry records a host joining."),
  request: textOrNull("Method and path."),
  action: text("The command, the first operation of a job, or an event such as `secret.read`."),
  objects: Type.Array(Type.String(), { description: "The first few objects that the request affected." }),
});
export type AuditEntry = Static<typeof AuditEntry>;

/** Audit entries, oldest first. */
export const AuditList = Type.Object({ entries: Type.Array(AuditEntry) });
