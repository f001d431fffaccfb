import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

/** Returns a node's name, or its host name if another node in the set has the same name. */
export function nodeDisplayName(
  { nodes }: Pick<ConfigVersion, "nodes">,
  set: Pick<ReplicaSet, "nodes"> | undefined,
  uuid: string,
): string {
  const known = nodes.find((node) => node.uuid === uuid);
  if (known === undefined) return uuid;
  const isAmbiguous = nodes.some(
    (node) =>
      node.uuid !== uuid && node.name === known.name && set?.nodes.some((one) => one.uuid === node.uuid),
  );
  return isAmbiguous ? known.hostname : known.name;
}
