import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { isRecord } from "#shared/lib/json.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { EntryContext } from "./define-command.ts";
import { putNode, runInstanceCommand } from "./scaling-group-updates.ts";
import type { Touched } from "./result-types.ts";

// What a scaling group's new profile means for the backups of its instances.

function propertiesOf({ profiles }: RegistryState, id: string): Readonly<Record<string, unknown>> {
  const { properties } = profiles.get(id)?.spec ?? {};
  return isRecord(properties) ? properties : {};
}

/**
 * Gives the group's profile to each instance whose own differs only in `backup_interval_h`. A rollout would otherwise
 * replace the instance, and discard the disks that were to be backed up.
 */
export function changeBackupIntervals(
  state: RegistryState,
  { id, profile }: ScalingGroup,
  entry: EntryContext,
): readonly Touched[] {
  const { backup_interval_h: hours, ...others } = propertiesOf(state, profile);
  const outdated = nodesOfCluster(state, id).filter((node) => node.profile !== profile);
  return [...Map.groupBy(outdated, (node) => node.profile)].flatMap(([former, nodes]) => {
    const { backup_interval_h: formerHours, ...same } = propertiesOf(state, former);
    if (formerHours === hours || canonicalJson(same) !== canonicalJson(others)) return [];
    const change = { backup_interval_h: hours === undefined ? null : Number(hours) };
    return nodes.flatMap((node) => [
      ...runInstanceCommand(state, "instance.change", { uuid: node.instance, ...change }, entry),
      putNode(state, { ...node, profile }),
    ]);
  });
}
