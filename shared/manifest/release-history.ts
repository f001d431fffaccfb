import type { Release } from "#shared/contract/releases.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { neededBy } from "#shared/instances/image-and-secret-references.ts";
import { resolveImage } from "#shared/instances/image-offers.ts";
import { withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { addressTargetOf } from "#shared/registry/queries/addresses.ts";
import { isDatabaseName } from "#shared/registry/queries/databases.ts";
import { releasesOf } from "#shared/registry/queries/releases.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import type { GroupRelease } from "#shared/registry/records/group-release.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { describeProfile, maskedTemplate, type TypedSpec } from "./group-template.ts";
import { compact, diff } from "./section.ts";

/** Describes a group's history, newest first. */
export function describeReleases(view: ClusterView, group: ScalingGroup): Release[] {
  const { jobs, members } = view.registry;
  const history = releasesOf(view.registry, group);
  const actions = new Set<unknown>(history.flatMap(({ action }) => action ?? []));
  const jobsByAction = new Map(
    jobs
      .values()
      .filter(({ ops }) => actions.has(ops[0]?.params["id"]))
      .map(({ id, ops }) => [ops[0]?.params["id"], id]),
  );
  const specs = new Map(history.map((one) => [one.number, specOf(view, one)]));
  return history.toReversed().map((one) => {
    const { number, at, endedAt, by, cause, replaces, status, failedInstance: failed } = one;
    const spec = specs.get(number) ?? {};
    // Releases that follow a failed first one have replaced none that was live.
    const before = cause === "create" ? null : specs.get(replaces ?? number - 1);
    return {
      number,
      at_ms: at,
      ended_at_ms: endedAt,
      by,
      cause,
      restores: one.restores ?? null,
      job: jobsByAction.get(one.action) ?? null,
      image: spec.image ?? null,
      changes: before === undefined ? null : diff(before, spec, masked),
      status,
      failure: one.failure ?? null,
      failed_instance: failed ? { ...failed, host: members.get(failed.host)?.name ?? null } : null,
      not_restorable: whyNotRestorable(view, one.profile),
    };
  });
}

/** Returns what a former profile needs that is gone, as the end of a sentence about it, or null. */
export function whyNotRestorable(view: ClusterView, profile: GroupRelease["profile"]): string | null {
  const { registry } = view;
  const removed = (what: string, remedy: string): string =>
    `needs the ${what}, which was removed; ${remedy} it again first`;
  for (const [table, id] of neededBy(profile.spec)) {
    if (table === "secrets" && !registry.secrets.has(id)) return removed(`secret ${id}`, "set");
    if (table === "images" && isRemovedImage(view, id)) return removed(`image ${id}`, "add");
  }
  const { env = {}, uses = [] } = describeProfile(view, typedSpecOf(profile));
  const { databases, addresses } = targetsOf(registry, { env, uses });
  const database = databases.find((name) => !isDatabaseName(registry, name));
  if (database !== undefined) return removed(`database ${database}`, "create");
  const address = addresses.find((name) => addressTargetOf(registry, name) === null);
  return address === undefined ? null : removed(`address of ${address}`, "create");
}

/** The registry remembers only the latest removals. */
function isRemovedImage(view: ClusterView, id: string): boolean {
  return view.registry.removedImages.has(id) || (/\+\d+$/.test(id) && resolveImage(view, id) === null);
}

const typedSpecOf = ({ spec }: GroupRelease["profile"]) => ({ properties: {}, ...spec }) as TypedSpec;

function specOf(view: ClusterView, { profile, health }: GroupRelease) {
  const template = describeProfile(view, typedSpecOf(profile));
  return compact({ ...template, health }, { vcpus: 0 });
}

function masked({ health, ...template }: ReturnType<typeof specOf>) {
  return { ...maskedTemplate(template), ...withoutSecrets({ health }) };
}
