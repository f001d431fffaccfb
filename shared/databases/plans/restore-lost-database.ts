import { Type, type Static } from "typebox";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { EngineKind } from "#shared/model/engine-kinds.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { restoreParamsOf, restoreStep, type RestoreSpec } from "./backup-restore-reinitialize.ts";
import { oldestFirst } from "./engine-versions.ts";
import { hostStep, joinStep, refused, type Plan } from "./provision-replica-set.ts";
import { byFewestPrimaries, hostsFor, memoryOf } from "./replica-placement.ts";
import { portOfNode } from "#shared/registry/queries/database-claims.ts";
import { engineOfOptions, type Database } from "#shared/registry/queries/databases.ts";
import { splitStorage } from "#shared/model/storage-fields.ts";

/** The replicas to create for a set that has none left. Only a replica's host records its engine. */
export const NewReplicas = Type.Object({
  engine: EngineKind,
  uuids: Type.Array(Uuid, { minItems: 1, maxItems: REPLICA_SET_NODES_MAX }),
});

/**
 * Plans restoring a set whose hosts have all left the cluster. It keeps its ports, logins and options, and gets as many
 * of its replicas as fit. They are empty and new to the set, so none is elected before the backup is loaded.
 */
export function restoreLostSteps(
  view: ClusterView,
  { record: set, replicas, lastPrimary }: Database,
  order: Static<typeof RestoreSpec>,
  { engine, uuids }: Static<typeof NewReplicas>,
): Plan {
  const { registry } = view;
  const former = replicas.find(({ uuid }) => uuid === lastPrimary);
  const what = `restore ${order.backup}`;
  if (former === undefined) return refused(what, "the database's nodes are not registered");
  if (set.source !== undefined) return refused(what, `the database follows ${set.source}`);
  const other = engineOfOptions(former.cfg) ?? engine;
  if (other !== engine) return refused(what, `it is from ${engine}, but this database runs ${other}`);
  const { uuid: replicaset, name = former.name, promise: durability = "fast" as const, port = null } = set;
  const spec = {
    replicaset,
    name,
    engine,
    promise: durability,
    port,
    memory: memoryOf(former.cfg, engine),
    ...splitStorage(engine, former.cfg).storage,
  };
  let found = hostsFor(view, { ...spec, count: uuids.length });
  for (let count = uuids.length - 1; count > 0 && "reasons" in found; count -= 1)
    found = hostsFor(view, { ...spec, count });
  if ("reasons" in found) return refused(what, found.reasons.join("; "));
  // The host that has found the backup is the most likely to have its key.
  const preferred = byFewestPrimaries(registry, found.hosts).toSorted(
    (a, b) => Number(b.peer === order.from) - Number(a.peer === order.from),
  );
  const hosts = oldestFirst(view, engine, preferred);
  const nodes = hosts.map(({ peer }, i) => ({ uuid: uuids[i] ?? "", peer, port: portOfNode(former) }));
  const { uuid: node = "", peer = "" } = nodes[0] ?? {};
  const shortage = `Only ${hosts.length} of its ${uuids.length} replicas fit. It gets the others once the cluster has the hosts for them.`;
  const growth = set.copies !== undefined &&
    hosts.length < uuids.length && { grows_to: Math.max(uuids.length, set.growsTo ?? 0) };
  return {
    steps: [
      hostStep(registry, spec, nodes),
      joinStep({ ...spec, ...growth, nodes }, peer),
      restoreStep(peer, restoreParamsOf(node, order)),
    ],
    log: [
      `placing replicas of ${name} on ${hosts.map((host) => host.name).join(", ")}`,
      ...found.warnings,
      ...(hosts.length < uuids.length ? [shortage] : []),
    ],
  };
}
