import type { FastifyContextConfig } from "fastify";

import { READS_REGISTRY } from "#agent/api/http/access-control.ts";
import type { AuditEntry } from "#shared/contract/audit.ts";
import { AUDIT_ENTRIES_MAX } from "#shared/registry/limits.ts";
import type { AuditEntry as AuditRecord } from "#shared/registry/records/audit.ts";

import { defineRoutes } from "./route-access.ts";

const LIMIT_DEFAULT = 100;

/** The audit log is not available to viewers. Reading it works without quorum. */
const READ_AUDIT: FastifyContextConfig = { dialect: "native", gate: { ...READS_REGISTRY, auth: "operate" } };

/** Audit log route: who changed what, through which agent and API. */
export const auditRoutes = defineRoutes("Access", (route, { queries }) => {
  route("GET /audit", READ_AUDIT)
    .describe("listAudit", "List audit log entries, oldest first")
    .about(`The cluster keeps the newest ${AUDIT_ENTRIES_MAX} changes.`)
    .handle(async ({ query }) => {
      const { user, about = "", since_ms = 0, limit = LIMIT_DEFAULT } = query;
      const matches = ({ by, at, via, action, objects }: AuditRecord): boolean =>
        (user ?? by) === by &&
        at >= since_ms &&
        [via?.request ?? "", action, ...objects].some((text) => text.includes(about));
      const found = [...queries.registry.audit.values()].filter(matches).toSorted((a, b) => a.id - b.id);
      return { entries: found.slice(-limit).map(toWire) };
    });
});

function toWire({ id, at, by, host, via, action, objects }: AuditRecord): AuditEntry {
  const { api = null, request = null, token = null } = via ?? {};
  return { id, at_ms: at, user: by, token, host, api, request, action, objects };
}
