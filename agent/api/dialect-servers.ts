import type { FastifyInstance } from "fastify";

import { cinderDialect } from "#agent/api/dialects/cinder/index.ts";
import { ganetiDialect } from "#agent/api/dialects/ganeti/index.ts";
import { identityDialect } from "#agent/api/dialects/identity/index.ts";
import { orchestratorDialect } from "#agent/api/dialects/orchestrator/index.ts";
import { redisDialect } from "#agent/api/dialects/redis/index.ts";
import { senlinDialect } from "#agent/api/dialects/senlin/index.ts";
import { nativeApi, type NativeDeps } from "#agent/api/native/index.ts";
import type { Jobs } from "#agent/api/ports.ts";

export interface DialectOptions {
  /** Whether elastic clusters with policies or receivers are deleted as others are. Default: no. */
  readonly deletesInUse?: boolean;
  /** Whether tokens are given below `/v3` as OpenStack's Identity service does. Default: no. */
  readonly identity?: boolean;
}

type Register = (
  app: FastifyInstance,
  deps: NativeDeps & { readonly jobs: Jobs },
  options: DialectOptions,
) => unknown;

/** The routes of each server. */
export const DIALECT_SERVERS = {
  native: (app, deps) => app.register(nativeApi, deps),
  redis: (app, deps) => app.register(redisDialect, deps),
  orchestrator: (app, deps) => app.register(orchestratorDialect, deps),
  ganeti: (app, deps) => app.register(ganetiDialect, deps),
  senlin: (app, deps, { deletesInUse = false }) => app.register(senlinDialect, { ...deps, deletesInUse }),
  // Identity has its paths among those of the volume service.
  cinder: (app, deps, { identity = false }) => {
    void app.register(cinderDialect, { ...deps, identity });
    if (identity) void app.register(identityDialect, deps);
  },
} satisfies Record<string, Register>;

export type ServerName = keyof typeof DIALECT_SERVERS;

/** By the first step of a path. A route that its server would never be asked for keeps that server from starting. */
const OWNERS: ReadonlyMap<string, ServerName> = new Map([
  ["v1", "redis"],
  ["bootstrap", "redis"],
  ["api", "orchestrator"],
  ["", "ganeti"],
  ["2", "ganeti"],
  ["version", "ganeti"],
  ["clustering", "senlin"],
  ["versions", "senlin"],
  ["v3", "cinder"],
  ["volume", "cinder"],
]);

/** Those who call a receiver need not know what serves it. */
const WEBHOOKS = /^\/v1\/webhooks(?:\/|$)/;

/** Who has the routes of a path, as it is routed (service-header.ts). The native API answers for paths that are nobody's. */
export function serverOf(path: string): ServerName {
  const plain = decoded(path);
  const end = plain.indexOf("/", 1);
  const owner = OWNERS.get(plain.slice(1, end < 0 ? undefined : end)) ?? "native";
  return owner === "redis" && WEBHOOKS.test(plain) ? "senlin" : owner;
}

/** As the router reads it, which refuses what cannot be read. */
function decoded(path: string): string {
  try {
    return path.includes("%") ? decodeURI(path) : path;
  } catch {
    return path;
  }
}
