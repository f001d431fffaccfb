import type { FastifyInstance } from "fastify";

import { cinderDialect } from "#agent/api/dialects/cinder/index.ts";
import { ganetiDialect } from "#agent/api/dialects/ganeti/index.ts";
import { identityDialect } from "#agent/api/dialects/openstack-identity/index.ts";
import { orchestratorDialect } from "#agent/api/dialects/tarantool-orchestrator/index.ts";
import { redisDialect } from "#agent/api/dialects/redis-enterprise/index.ts";
import { senlinDialect } from "#agent/api/dialects/senlin/index.ts";
import { nativeApi } from "#agent/api/native/index.ts";
import type { NativeDeps } from "#agent/api/native/native-deps.ts";
import type { Jobs } from "./ports.ts";

export interface DialectOptions {
  /** Whether scaling groups that still have policies or receivers can be deleted. Default: false. */
  readonly deletesInUse?: boolean;
  /** Whether to issue OpenStack Identity tokens under `/v3`. Default: false. */
  readonly identity?: boolean;
}

type Register = (
  app: FastifyInstance,
  deps: NativeDeps & { readonly jobs: Jobs },
  options: DialectOptions,
) => unknown;

export const DIALECT_SERVERS = {
  native: (app, deps) => app.register(nativeApi, deps),
  redis: (app, deps) => app.register(redisDialect, deps),
  orchestrator: (app, deps) => app.register(orchestratorDialect, deps),
  ganeti: (app, deps) => app.register(ganetiDialect, deps),
  senlin: (app, deps, options) =>
    app.register(senlinDialect, { ...deps, deletesInUse: () => options.deletesInUse === true }),
  // OpenStack Identity shares its path prefix with the volume service.
  cinder: (app, deps, { identity = false }) => {
    void app.register(cinderDialect, { ...deps, identity });
    if (identity) void app.register(identityDialect, deps);
  },
} satisfies Record<string, Register>;

export type ServerName = keyof typeof DIALECT_SERVERS;

/** Maps the first path segment to its server. A server with a route outside its prefixes fails to start. */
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

/** Senlin webhook paths, served without a service prefix so that callers need not know the API. */
const WEBHOOKS = /^\/v1\/webhooks(?:\/|$)/;

/** Returns the server for a routed path (see http/openstack-routing.ts). Unclaimed paths go to the native API. */
export function serverOf(path: string): ServerName {
  const plain = decodePath(path);
  const end = plain.indexOf("/", 1);
  const owner = OWNERS.get(plain.slice(1, end < 0 ? undefined : end)) ?? "native";
  return owner === "redis" && WEBHOOKS.test(plain) ? "senlin" : owner;
}

/** Decodes a path as the router does. A malformed path is left for the router to reject. */
function decodePath(path: string): string {
  try {
    return path.includes("%") ? decodeURI(path) : path;
  } catch {
    return path;
  }
}
