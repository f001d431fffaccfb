import { IMAGE_RETENTION_SETTING } from "#shared/registry/queries/image-retention.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { CLUSTER_SCOPE, settingId } from "#shared/registry/queries/settings.ts";
import type { EntryContext } from "#shared/registry/reducers/define-command.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import { settingRules } from "#shared/registry/reducers/setting.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import type { ClusterAtLevel6, InstanceAtLevel6 } from "./markers.ts";
import { lacksIpv6 } from "./readers.ts";

/** Removes the markers of older defaults from the cluster and its workloads. Must be the last part of the raise. */
export function rewriteClusterMarkers(state: RegistryState, entry: EntryContext): Touched[] {
  if (state.cluster === null) return [];
  const workloads = [...rewriteGroups(state), ...rewriteInstances(state)];
  const {
    directWriteSets: _directWriteSets,
    implicitShards: _implicitShards,
    openPortsUntil: _openPortsUntil,
    predatesImageRetention,
    ...cluster
  }: ClusterAtLevel6 = state.cluster;
  state.cluster = cluster;
  return [
    recordSet("cluster", ""),
    ...(predatesImageRetention ? keepImageVersions(state, entry) : []),
    ...workloads,
  ];
}

/** Keeps closed the ports that IPv6 did not reach. */
function rewriteGroups(state: RegistryState): Touched[] {
  const groups = [...state.scalingGroups.values()].filter((group) => lacksIpv6(state, group));
  for (const group of groups) state.scalingGroups.set(group.id, { ...group, isIpv4Only: true });
  return groups.map(({ id }) => recordSet(SCALING_GROUPS_TOPIC, id));
}

function rewriteInstances(state: RegistryState): Touched[] {
  const instances: InstanceAtLevel6[] = [...state.instances.values()];
  return instances.flatMap(({ hasNewDisks, ...instance }) => {
    const isIpv4Only = lacksIpv6(state, instance) && groupNodeOf(state, instance.uuid) === undefined;
    if (hasNewDisks === undefined && !isIpv4Only) return [];
    state.instances.set(instance.uuid, { ...instance, ...(isIpv4Only && { isIpv4Only }) });
    return recordSet("instances", instance.uuid);
  });
}

/** Turns the removal of old image versions off, unless an operator has decided. */
function keepImageVersions(state: RegistryState, entry: EntryContext): readonly Touched[] {
  const setting = { scope: CLUSTER_SCOPE, key: IMAGE_RETENTION_SETTING };
  if (state.settings.get(settingId(setting))?.value === "on") return [];
  const outcome = settingRules["settings.change"].reduce(
    state,
    { changes: [{ ...setting, value: "off" }] },
    entry,
  );
  return outcome.ok ? outcome.touched : [];
}
