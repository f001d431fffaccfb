import type { DocumentPath } from "#shared/contract/check-document.ts";
import { templateOf } from "#shared/elastic/profile-instance-template.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { addressesIn, type Environment } from "#shared/model/instance-environment.ts";
import { standaloneNamed } from "#shared/registry/queries/addresses.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { ADDRESS_PORTS } from "#shared/registry/records/address.ts";
import { invalid, type Draft } from "./draft.ts";
import { clustersNamed } from "#shared/registry/queries/elastic-clusters.ts";

type Listed = Pick<Draft, "listedGroups" | "listedInstances">;
const NONE: Listed = { listedGroups: new Map(), listedInstances: new Map() };

/** Throws unless each `{ address: NAME }` names one workload that can be reached, or is about to be created. */
export function requireAddressTargets(
  view: ClusterView,
  path: DocumentPath,
  env: Environment = {},
  listed = NONE,
): void {
  for (const [variable, value] of Object.entries(env)) {
    const [name] = addressesIn({ value });
    const rule = name === undefined ? null : whyNoAddress(view, name, listed);
    if (rule !== null) throw invalid([...path, "env", variable], rule);
  }
}

function whyNoAddress(
  view: ClusterView,
  name: string,
  { listedGroups, listedInstances }: Listed,
): string | null {
  const { profiles, addresses } = view.registry;
  const groups = clustersNamed(view.registry, name);
  const [group, instance] = [groups.find(isReconciled), standaloneNamed(view.registry, name)];
  const isGroup = group !== undefined || listedGroups.has(name);
  const isInstance = instance !== undefined || listedInstances.has(name);
  if (isGroup && isInstance) return `${name} is both a scaling group and an instance; rename one of them`;
  if (!isInstance && group === undefined && groups.length > 0)
    return `the scaling group ${name} has no address, because Senlin's actions manage it`;
  if (!isGroup && !isInstance) return `there is no scaling group or standalone instance ${name}`;
  const [image, profile] = [
    listedGroups.get(name) ?? listedInstances.get(name),
    profiles.get(group?.profile ?? ""),
  ];
  const target =
    image === undefined ? (instance ?? (profile && templateOf(view, profile))) : pinImage(view, image);
  if (typeof target === "object" && target.kind === "vm")
    return `${name} has no address, since a VM has no port on its host`;
  const isFull = !addresses.has(name) && addresses.size >= ADDRESS_PORTS.count;
  return isFull ? `a cluster may have ${ADDRESS_PORTS.count} addresses` : null;
}
