import { IMAGE_RETENTION_SETTING } from "#shared/registry/queries/image-retention.ts";
import { CLUSTER_SCOPE, settingId } from "#shared/registry/queries/settings.ts";
import type { EntryContext } from "#shared/registry/reducers/define-command.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import { settingRules } from "#shared/registry/reducers/setting.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ClusterAtLevel6, InstanceAtLevel6 } from "./markers.ts";

/** Removes the markers of older defaults from the cluster and its instances. Must be the last part of the raise. */
export function rewriteClusterMarkers(state: RegistryState, entry: EntryContext): Touched[] {
  if (state.cluster === null) return [];
  const {
    directWriteSets: _directWriteSets,
    implicitShards: _implicitShards,
    openPortsUntil: _openPortsUntil,
    predatesImageRetention,
    ...cluster
  }: ClusterAtLevel6 = state.cluster;
  state.cluster = cluster;
  const instances: InstanceAtLevel6[] = [...state.instances.values()];
  return [
    recordSet("cluster", ""),
    ...(predatesImageRetention ? keepImageVersions(state, entry) : []),
    ...instances.flatMap(({ hasNewDisks, ...instance }) => {
      if (hasNewDisks === undefined) return [];
      state.instances.set(instance.uuid, instance);
      return recordSet("instances", instance.uuid);
    }),
  ];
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
