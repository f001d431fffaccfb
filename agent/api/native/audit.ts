import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import type { FastifyContextConfig } from "fastify";

import { READS_REGISTRY } from "#agent/api/http/access-control.ts";
import type { Queries } from "#agent/api/ports.ts";
import { AuditList, AuditQuery, type AuditEntry } from "#shared/contract/audit.ts";
import type { AuditEntry as AuditRecord } from "#shared/registry/records/audit.ts";

const LIMIT_DEFAULT = 100;

/** Not available to viewers. Works without quorum. */
const READ_AUDIT: FastifyContextConfig = { dialect: "native", gate: { ...READS_REGISTRY, auth: "write" } };

/** Audit log route: who changed what, through which agent and API. */
export const auditRoutes: FastifyPluginAsyncTypebox<{ queries: Queries }> = async (app, { queries }) => {
  const schema = { querystring: AuditQuery, response: { 200: AuditList } };
  app.get("/audit", { schema, config: READ_AUDIT }, async ({ query }) => {
    const { user, about = "", since_ms = 0, limit = LIMIT_DEFAULT } = query;
    const matches = ({ by, at, via, action, objects }: AuditRecord): boolean =>
      (user ?? by) === by &&
      at >= since_ms &&
      [via?.request ?? "", action, ...objects].some((text) => text.includes(about));
    const found = [...queries.registry.audit.values()].filter(matches).toSorted((a, b) => a.id - b.id);
    return { entries: found.slice(-limit).map(toWire) };
  });
};

function toWire({ id, at, by, host, via, action, objects }: AuditRecord): AuditEntry {
  const { api = null, request = null, token = null } = via ?? {};
  return { id, at_ms: at, user: by, token, host, api, request, action, objects };
}
