import type { FastifyContextConfig } from "fastify";

const dialect = "identity";

export const LOGIN: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "open", needs: "quorum" },
};
export const READ: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "read", needs: "nothing" },
};
export const REVOKE: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "read", needs: "quorum" },
};
