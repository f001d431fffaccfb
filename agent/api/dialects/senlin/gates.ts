import type { FastifyContextConfig, FastifyRequest } from "fastify";

import { CHANGES_REGISTRY, READS_REGISTRY } from "#agent/api/gate.ts";
import { versionText } from "#agent/api/openstack/microversions.ts";
import type { Topic } from "#shared/registry/tables.ts";

import { refusal } from "./errors.ts";
import { knows, versionOf } from "./service.ts";

const dialect = "senlin";

export const READ = { dialect, gate: READS_REGISTRY } as const satisfies FastifyContextConfig;
export const WRITE = { dialect, gate: CHANGES_REGISTRY } as const satisfies FastifyContextConfig;
/** For administrator-only reads. */
export const ADMIN = {
  dialect,
  gate: { ...READS_REGISTRY, auth: "write" },
} as const satisfies FastifyContextConfig;
/** Version discovery needs no credentials, because clients do it before logging in. */
export const LOOK: FastifyContextConfig = {
  dialect,
  gate: { before: "any", auth: "open", needs: "nothing" },
};
/** For webhooks, where the receiver id is the only credential. */
export const TRIGGER: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "open", needs: "quorum" },
};

/** Route config for a read whose response depends only on these registry topics. */
export function shows(...topics: readonly [Topic, ...Topic[]]): FastifyContextConfig {
  return { ...READ, shows: { topics: [...topics] } };
}

/** Throws if the requested microversion is below 1.`minor`. */
export function demandVersion(request: FastifyRequest, minor: number): void {
  if (knows(request, minor)) return;
  const asked = versionText(versionOf(request));
  throw refusal("MethodVersionNotFound", `API version '${asked}' is not supported on this method.`);
}
