import type { FastifyContextConfig } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Queries } from "#agent/api/ports.ts";
import { changeSettings, describeHosts } from "#agent/api/settings-changes.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { allGroups } from "#shared/registry/queries/host-groups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import {
  CLUSTER_SCOPE,
  describeScope,
  groupScope,
  hostScope,
  rollbackChanges,
  settingsHistory,
} from "#shared/registry/queries/settings.ts";

import { requireGroup } from "./host-groups.ts";
import { requireMember } from "./name-lookup.ts";
import { defineRoutes, DIAGNOSTICS, READ_CLUSTER, WRITE } from "./route-access.ts";

const STORED = { topic: "settings", id: "" } as const;
const READ_STORED: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["settings", "groups", "members"], target: () => STORED },
};

/** Routes for the agent settings in the registry, and for the values that result on each host. */
export const settingsRoutes = defineRoutes("Settings", (route, deps) => {
  const { queries } = deps;

  route("GET /settings", READ_STORED)
    .describe("listSettings", "List the agent settings in the registry")
    .handle(async () => {
      const { registry } = queries;
      const settings = [...registry.settings.values()]
        .toSorted((a, b) => byText(a.id, b.id))
        .flatMap(({ key, value, ...stored }) => {
          const scope = describeScope(registry, stored.scope);
          return scope === null ? [] : [{ scope, key, value }];
        });
      return { revision: settingsHistory(registry)[0]?.revision ?? 0, settings };
    });

  route("PATCH /settings", WRITE)
    .describe("changeSettings", "Set or unset agent settings for the cluster, a host group or a host")
    .about(
      "Every host in the scope validates the change before it is committed. The response follows once they have applied it.",
    )
    .handle(async (request) => {
      const { settings, skip_unreachable: skipsUnreachable = false, ...target } = request.body;
      const parsed = Object.entries(settings).map(([name, value]) => deps.settings.parse(name, value));
      const changes = () => parsed.map((one) => ({ ...one, scope: scopeOf(queries, target) }));
      return changeSettings(deps, changes, { ...writeContext(request, STORED), skipsUnreachable });
    });

  route("GET /settings/effective", DIAGNOSTICS)
    .describe("getEffectiveSettings", "Get the value and origin of every setting on a host")
    .handle(async ({ query: { host, all = false } }) => {
      if (queries.registry.cluster === null || (host === undefined && !all))
        return describeHosts(deps, [queries.agent]);
      return describeHosts(
        deps,
        host === undefined ? membersByUid(queries.registry) : [requireMember(queries, host)],
      );
    });

  route("GET /settings/history", READ_STORED)
    .describe("listSettingsRevisions", "List the latest changes of settings, newest first")
    .handle(async () => ({
      revisions: settingsHistory(queries.registry).map(({ revision, at, by, changes }) => ({
        revision,
        at_ms: at,
        by,
        changes: changes.map((one) => ({
          ...one,
          scope: describeScope(queries.registry, one.scope) ?? `deleted ${one.scope}`,
        })),
      })),
    }));

  route("POST /settings/rollback", WRITE)
    .describe("rollBackSettings", "Restore the settings of an earlier revision, as a new revision")
    .about("Revision 0 has no settings. The change is validated like any other.")
    .handle(async (request) => {
      const { revision, skip_unreachable: skipsUnreachable = false } = request.body;
      const changes = () => {
        const found = rollbackChanges(queries.registry, revision);
        if (found === null) throw new AppError("not_found", { what: `revision ${revision} of the settings` });
        return found;
      };
      return changeSettings(deps, changes, { ...writeContext(request, STORED), skipsUnreachable });
    });
});

function scopeOf(
  queries: Queries,
  { group, host }: { readonly group?: string; readonly host?: string },
): string {
  if (group === undefined)
    return host === undefined ? CLUSTER_SCOPE : hostScope(requireMember(queries, host).uid);
  if (host !== undefined)
    throw new AppError("bad_request", { field: "host", rule: "cannot be combined with group" });
  const { uuid } =
    allGroups(queries.registry).find(({ name }) => name === group) ?? requireGroup(queries, group);
  return groupScope(uuid);
}
