import type { DocumentPath } from "#shared/contract/check-document.ts";
import { templateOf } from "#shared/scaling-groups/profile-instance-template.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { addressesIn } from "#shared/model/instance-environment.ts";
import { standaloneNamed } from "#shared/registry/queries/addresses.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { ADDRESS_PORTS } from "#shared/registry/records/address.ts";
import { invalid, type Draft } from "./draft.ts";
import { clustersNamed } from "#shared/registry/queries/scaling-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { isDatabaseName } from "#shared/registry/queries/databases.ts";

type Listed = Pick<Draft, "listedGroups" | "listedInstances" | "newDatabases">;
const NONE: Listed = { listedGroups: new Map(), listedInstances: new Map(), newDatabases: new Set() };

/** Throws unless each `{ address: NAME }` and each of `uses` names one target that can be reached, or is about to be created. */
export function requireAddressTargets(
  view: ClusterView,
  path: DocumentPath,
  { env = {}, uses = [] }: Pick<Instance, "env" | "uses">,
  listed = NONE,
): void {
  for (const [variable, value] of Object.entries(env)) {
    const [name] = addressesIn({ value });
    const rule = name === undefined ? null : whyNoAddress(view, name, listed);
    if (rule !== null) throw invalid([...path, "env", variable], rule);
  }
  for (const [index, name] of uses.entries()) {
    const rule = whyNoName(view, name, listed);
    if (rule !== null) throw invalid([...path, "uses", String(index)], rule);
  }
}

export const ambiguousName = (name: string): string =>
  `${name} is both a database and a scaling group or an instance; rename one of them`;

function whyNoName(view: ClusterView, name: string, listed: Listed): string | null {
  const { registry } = view;
  const isListed = listed.listedGroups.has(name) || listed.listedInstances.has(name);
  const isWorkload = isListed || clustersNamed(registry, name).length > 0 || standaloneNamed(registry, name);
  if (isDatabaseName(registry, name) || listed.newDatabases.has(name))
    return isWorkload ? ambiguousName(name) : null;
  return isWorkload
    ? whyNoAddress(view, name, listed)
    : `there is no database, scaling group or standalone instance ${name}`;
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
