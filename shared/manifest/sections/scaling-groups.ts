import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { clusterOrderStep } from "#shared/scaling-groups/action-job-specs.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { requireAddressTargets } from "#shared/manifest/address-targets.ts";
import { beforeReleaseSteps } from "#shared/manifest/before-release.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import {
  defineScalingGroup,
  describeScalingGroup,
  hasSameInstances,
  instanceTemplateOf,
  maskedScalingGroup,
  SCALING_GROUP_DEFAULTS,
} from "#shared/manifest/scaling-group-spec.ts";
import { compact, diff, requireUnchanged, sortedMap, type Section } from "#shared/manifest/section.ts";
import { requireReferences, shortImageName } from "#shared/manifest/workload-references.ts";
import { clustersNamed, nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { shortened } from "#shared/manifest/group-shorthand.ts";
import { withRemovedFields } from "#shared/manifest/omitted-fields.ts";
import { definitionSteps } from "#shared/manifest/reconciled-group-steps.ts";
import { ScriptedGroupPlan } from "#shared/manifest/scripted-group-steps.ts";
import { isMadeFor, isReconcilable, unusedSpecsOf } from "#shared/registry/queries/reconciled-groups.ts";
import { parseVolumes } from "#shared/manifest/volume-spec.ts";
import { hasVolumes } from "#shared/registry/queries/instance-volumes.ts";
import {
  addUnbackedLoss,
  importFirst,
  noteImageVolumes,
  omittedVolumesOf,
} from "#shared/manifest/image-volumes.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { isOwnPath } from "#shared/manifest/deployer-manifest.ts";
import { shownValues } from "#shared/model/workload-values.ts";
import { ownVolumesIn } from "#shared/model/volume-mounts.ts";

const KIND = "scaling group";

/** The Senlin API allows several clusters of one name. A manifest cannot describe those, and leaves them alone. */
const clustersByName = ({ scalingGroups }: Readonly<RegistryState>) =>
  Map.groupBy(scalingGroups.values(), ({ name }) => name);

export function* planGroup(draft: Draft, name: string, spec: ScalingGroupSpec): Steps<void> {
  const { view, state, options } = draft;
  const path = ["scaling_groups", name];
  const [existing, ...others] = clustersNamed(state, name);
  if (others.length > 0) throw invalid(path, "several scaling groups have this name");
  const before = existing === undefined ? null : describeScalingGroup(draft.before, existing);
  const reconciles = isReconcilable(existing);
  const { prunes, cipher } = options;
  const desired = defineScalingGroup(view, path, spec, { before, reconciles, prunes, cipher });
  const volumeChange = { path, listed: spec.volumes, before, after: desired };
  if (omittedVolumesOf(draft, volumeChange).length > 0)
    draft.notes.push(`Scaling group ${name} keeps the volumes that are not listed; --prune deletes them.`);
  // An unfinished update of another's group is no change that a deployer asks for.
  const isForeign = options.deployer && !isOwnPath(state, options.deployer, path);
  const outdated = existing === undefined || isForeign ? 0 : countOutdated(state, existing);
  const shown = shortened(desired);
  const fields = [
    ...(existing === undefined || before === null
      ? diff(null, compact(shown, SCALING_GROUP_DEFAULTS), () => maskedScalingGroup(shown))
      : withRemovedFields(diff(shortened(before), shown, maskedScalingGroup), spec, SCALING_GROUP_DEFAULTS)),
    ...(outdated === 0 ? [] : [{ field: "instances of an unfinished update", from: outdated, to: 0 }]),
  ];
  if (fields.length === 0) return;
  const template = instanceTemplateOf(view, desired);
  if (typeof template === "string") throw invalid([...path, desired.profile ? "profile" : "image"], template);
  requireReferences(view, path, desired, draft.newDatabases);
  noteImageVolumes(
    draft,
    volumeChange,
    " With that, its releases cannot overlap: each instance stops before its successor starts.",
  );
  const paths = Object.keys(ownVolumesIn(parseVolumes(desired.volumes)));
  if (
    paths.length > 0 &&
    Math.max(desired.size, desired.max ?? 0) > 1 &&
    (shown.port ?? desired.https) !== undefined
  )
    draft.notes.push(
      `Each instance of scaling group ${name} has its own volume at ${formatNameList(paths)}, so a request finds only the files of the instance that serves it. To share them, mount a named volume there.`,
    );
  const id = existing?.id ?? options.newUuid();
  const instances = nodesOfCluster(state, id).flatMap(({ instance }) => state.instances.get(instance) ?? []);
  const prunesVolumes = prunes && instances.some(hasVolumes);
  if (reconciles && before !== null && !hasSameInstances(before, desired))
    addUnbackedLoss(draft, volumeChange, instances, importFirst(draft, name, instances));
  if (paths.length > 0)
    for (const { diskTemplate } of instances.filter(hasVolumes))
      requireUnchanged([...path, "disk_template"], diskTemplate, template.disk_template);
  const request = {
    view,
    path,
    owner: { id, name, by: options.by },
    action: draft.action,
    newUuid: options.newUuid,
  };
  requireAddressTargets(view, path, desired, draft);
  // A return to the stable release is a rollback.
  const known = [existing?.profile, existing?.desiredState?.stable?.profile].flatMap((profile) =>
    existing && profile ? describeScalingGroup(draft.before, { ...existing, profile }) : [],
  );
  draft.addBeforeRelease(
    path,
    name,
    beforeReleaseSteps(request, { kind: "group", id, name }, desired, known),
  );
  const steps =
    reconciles || existing === undefined || before === null
      ? definitionSteps(request, desired, { isUnfinished: outdated > 0, prunesVolumes })
      : new ScriptedGroupPlan(request, desired).change(existing, before, outdated > 0);
  const needsForce = instances.some(({ disks }) => disks.length > 0);
  yield* draft.addInSteps({
    action: existing ? "change" : "create",
    kind: KIND,
    name,
    fields,
    path,
    steps,
    needsForce,
  });
  if (reconciles) draft.awaitedGroups.set(id, name);
  else removeUnusedSpecs(draft, id);
}

/** Counts the instances that an unfinished update has left on another of the cluster's own profiles, or not ready. */
function countOutdated(
  state: Readonly<RegistryState>,
  { id, profile: current, desiredState }: ScalingGroup,
): number {
  const isUnproven =
    desiredState !== undefined && (desiredState.stable === null || desiredState.rollout !== null);
  return nodesOfCluster(state, id).filter((node) => {
    if (desiredState !== undefined && node.work === "delete") return false;
    const profile = state.profiles.get(node.profile);
    if (profile?.id === current) return isUnproven && node.status !== "active";
    return profile !== undefined && isMadeFor(id, profile);
  }).length;
}

/** Deletes the profiles and policies that were made for a cluster and that nothing uses any more. */
function removeUnusedSpecs(draft: Draft, cluster: string): void {
  const { profiles, policies } = unusedSpecsOf(draft.state, cluster);
  draft.extendLastStage([
    ...profiles.map((id) => ({ type: "profile.delete", id }) as const),
    ...policies.map((id) => ({ type: "policy.delete", id }) as const),
  ]);
}

export const scalingGroupsSection: Section = {
  key: "scaling_groups",
  export({ view, showsSecrets, cipher, notes }) {
    const { registry } = view;
    const all = [...clustersByName(registry)];
    const repeated = all.flatMap(([name, clusters]) => (clusters.length > 1 ? [name] : []));
    if (repeated.length > 0)
      notes.push(`Scaling groups that share a name are omitted: ${formatNameList(repeated)}.`);
    if (registry.receivers.size > 0 || registry.groupNodes.values().some(({ cluster }) => cluster === null))
      notes.push("Senlin receivers, and Senlin nodes outside a scaling group, are omitted.");
    const entries = all.flatMap(([name, [cluster, other]]) => {
      if (cluster === undefined || other !== undefined) return [];
      const group = shortened(describeScalingGroup(view, cluster));
      const image = group.image && shortImageName(view, group.image);
      const shown = { ...(showsSecrets ? shownValues(group, cipher) : maskedScalingGroup(group)), image };
      return [[name, compact(shown, SCALING_GROUP_DEFAULTS)] as const];
    });
    return sortedMap(entries);
  },
  *prune(draft, { scaling_groups: groups = {} }) {
    for (const [name, [cluster, other]] of clustersByName(draft.state)) {
      if (cluster === undefined || other !== undefined || Object.hasOwn(groups, name)) continue;
      const steps = [
        clusterOrderStep(cluster, { what: "delete", isForced: false, evenIfUsed: true, retains: true }),
      ];
      yield* draft.addInSteps({
        action: "delete",
        kind: KIND,
        name,
        fields: [],
        path: ["scaling_groups"],
        steps,
      });
      yield removeUnusedSpecs(draft, cluster.id);
    }
  },
};
