import { Type, type Static } from "typebox";

import type { Queries, Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { ForceQuery } from "#shared/contract/dry-run.ts";
import {
  RollbackResponse,
  UnchangedDatabases,
  VersionDiff,
  VersionNumber,
} from "#shared/contract/tarantool-orchestrator.ts";
import { AppError } from "#shared/errors/app-error.ts";
import {
  appliedConfiguration,
  changesBetween,
  EMPTY_CONFIGURATION,
  findConfigVersion,
  parseVersionNumber,
} from "#shared/registry/queries/database-config.ts";
import { preservedSets, preserveManagedSets } from "#shared/registry/queries/managed-replica-sets.ts";
import type { ConfigVersion, Configuration } from "#shared/registry/records/database-config.ts";

import { normalizeLoginsForDiff } from "./normalize-logins-for-diff.ts";
import { requireSafeIsPossible, requireValidOptions } from "./validate-engine-options.ts";
import { READ_STAGED, READ_VERSIONS, WRITE, defineRoutes } from "./route-access.ts";
import { VersionPath } from "./body-schemas.ts";
import { ok, nodeViewerFor, toWireConfiguration, warningsOf, ConfigurationView } from "./response-views.ts";
import { enveloped, withLogins } from "./operation-docs.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import {
  effectiveConfiguration,
  stagedConfiguration,
} from "#shared/registry/queries/staged-configuration.ts";
import { requireChangeableSet } from "./native-only-databases.ts";

const VERSIONS: Target = { topic: "configVersions", id: "" };

/** `database`: a managed database that the call may change, by name or uuid; it can be repeated. */
const Scope = Type.Object({
  ...ForceQuery.properties,
  database: Type.Optional(Type.Array(Type.String({ maxLength: 128 }))),
});

const SPARES_MANAGED = {
  about:
    "A database created by `muster databases create` is changed only if the `database` parameter names it.",
};

/**
 * Orchestrator API reference, "Setting up configuration versions" and "Resetting cluster configuration". Version
 * inspection and rollback are Muster extensions.
 */
export const versionRoutes = defineRoutes("Configuration", (route, { commands, queries }) => {
  route("GET /api/v1/version", READ_VERSIONS)
    .describe(
      "getVersion",
      "Get the applied topology version; 0 if none has been applied",
      enveloped(VersionNumber),
    )
    .handle(async () => ok({ version: appliedConfiguration(queries.registry)?.version ?? 0 }));

  route("POST /api/v1/version", WRITE, { querystring: ForceQuery })
    .describe("applyVersion", "Apply staged topology changes", enveloped(VersionNumber))
    .handle(async (request) => {
      const context = writeContext(request, VERSIONS);
      await requireValidOptions(queries);
      await requireSafeIsPossible(queries, stagedConfiguration(queries.registry));
      const { result } = await commands.submit({ type: "config.apply" }, context);
      return ok({ version: result.value.version });
    });

  route("GET /api/v1/version/diff", READ_STAGED)
    .describe("getDiff", "Show staged topology changes", enveloped(VersionDiff))
    .handle(async () => {
      const { registry } = queries;
      const applied = appliedConfiguration(registry);
      const [from, to] = normalizeLoginsForDiff(
        effectiveConfiguration(registry),
        stagedConfiguration(registry),
        queries,
      );
      const changes = changesBetween(from, to);
      return ok({ version: applied?.version ?? 0, changes, warnings: warningsOf(registry.weights) });
    });

  const one = { params: VersionPath };
  route("GET /api/v1/version/:version", READ_VERSIONS, one)
    .describe("getConfiguration", "Get a topology version", withLogins(ConfigurationView))
    .handle(async (request) => {
      const { version, createdAt, restores, ...config } = requireVersion(queries, request.params.version);
      return ok({
        version,
        created_at_ms: createdAt,
        ...(restores === undefined ? {} : { restores }),
        ...toWireConfiguration(config, nodeViewerFor(request, queries)),
      });
    });

  route("POST /api/v1/version/:version/rollback", WRITE, { ...one, querystring: Scope })
    .describe("rollBack", "Apply an earlier topology version as a new version")
    .with(enveloped(RollbackResponse, SPARES_MANAGED))
    .handle(async (request) => {
      const version = parseVersionNumber(request.params.version);
      if (version === null) throw noVersion(request.params.version);
      const context = writeContext(request, VERSIONS);
      const current = effectiveConfiguration(queries.registry);
      const target = queries.registry.configVersions.get(version) ?? current;
      const { included, spared } = scopeOf(queries, request.query, { current, target });
      await requireSafeIsPossible(queries, preserveManagedSets(target, current, included));
      const { result } = await commands.submit({ type: "config.restore", version, included }, context);
      return ok({ version: result.value.version, ...spared });
    });

  for (const [scope, id, summary] of [
    ["cfg", "cleanConfiguration", "Clear replica sets, routers and sharding"],
    ["all", "cleanAll", "Clear replica sets, routers, sharding and registered nodes"],
  ] as const) {
    route(`POST /api/v1/clean/${scope}`, WRITE, { querystring: Type.Omit(Scope, ["force"]) })
      .describe(id, summary, enveloped(UnchangedDatabases, SPARES_MANAGED))
      .handle(async (request) => {
        const current = stagedConfiguration(queries.registry);
        const { included, spared } = scopeOf(queries, request.query, {
          current,
          target: EMPTY_CONFIGURATION,
        });
        await commands.submit(
          { type: "config.clean", nodes: scope === "all", included },
          writeContext(request),
        );
        return ok(spared);
      });
  }
});

/** Returns the command and response fields for managed databases left unchanged. Throws `not_found`. */
function scopeOf(
  { registry }: Queries,
  { database: names = [] }: Static<typeof Scope>,
  { current, target }: Readonly<Record<"current" | "target", Configuration>>,
) {
  const included = names.map((text) => {
    const running = databaseOf(registry, text);
    if (running?.isApplied === true) return running.id;
    const set = current.replicaSets.find(({ uuid, name }) => uuid === text || name === text);
    if (set === undefined) throw new AppError("not_found", { what: `the database ${text}` });
    return set.uuid;
  });
  for (const uuid of included) requireChangeableSet(registry, uuid);
  const spared = preservedSets(target, current, included)
    .map(({ uuid, name = uuid }) => name)
    .toSorted();
  return { included, spared: spared.length > 0 ? { unchanged_databases: spared } : {} };
}

export function requireVersion({ registry }: Queries, text: string): ConfigVersion {
  const found = findConfigVersion(registry, text);
  if (found === null) throw noVersion(text);
  return found;
}

function noVersion(text: string): AppError {
  return new AppError("not_found", { what: `topology version ${text}` });
}
