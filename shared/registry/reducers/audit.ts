import { Type } from "typebox";

import { AUDIT_EVENTS, AUDIT_NAME_CHARS_MAX, AUDIT_OBJECTS_MAX } from "#shared/registry/records/audit.ts";
import { done } from "./result-types.ts";
import { rule } from "./define-command.ts";

/** Audits an event that changes no record. shared/registry/append-audit-entry.ts creates the entry, as for any command. */
const record = rule(
  {
    action: Type.Enum([...AUDIT_EVENTS]),
    objects: Type.Array(Type.String({ maxLength: AUDIT_NAME_CHARS_MAX }), { maxItems: AUDIT_OBJECTS_MAX }),
  },
  () => done([]),
);

export const auditRules = { "audit.record": record };
