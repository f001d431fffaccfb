import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { cliNameOrId } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { nameOf, withHostNames } from "#shared/registry/queries/members.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { hostIssuesAt, isResponding, type IssueContext } from "./rule-types.ts";

export interface ReplicaInfo {
  readonly node: RegisteredNode;
  readonly engine: EngineKind;
  readonly peer: MemberId;
  readonly host: string;
  readonly isReachable: boolean;
  readonly hostIssues: readonly HostIssue[];
}

/** A replica set as the issue rules see it. `cliName` is how suggested commands refer to it. */
export interface SetInfo {
  readonly set: ReplicaSet;
  readonly name: string;
  readonly cliName: string;
  readonly replicas: readonly ReplicaInfo[];
  /** The replica that the local registry names as primary. */
  readonly primary: ReplicaInfo | undefined;
}

/** Combines the applied replica sets with what their hosts have reported. */
export function observedSets(context: Pick<IssueContext, "registry" | "membership">): SetInfo[] {
  const { registry, membership } = context;
  const applied = appliedConfiguration(registry);
  if (applied === null) return [];
  const locations = nodeLocationsOf(registry);
  const nodes = new Map(applied.nodes.map((node) => [node.uuid, node]));
  const reported = new Map([...registry.members.keys()].map((peer) => [peer, hostIssuesAt(context, peer)]));
  return applied.replicaSets.flatMap((set): SetInfo[] => {
    const replicas = set.nodes.flatMap(({ uuid, off }): ReplicaInfo[] => {
      const [node, location] = [nodes.get(uuid), locations.get(uuid)];
      if (off || node === undefined || location === undefined) return [];
      const { peer, engine } = location;
      const hostIssues = (reported.get(peer) ?? [])
        .filter(({ of }) => of === uuid)
        .map((one) => ({ ...one, why: withHostNames(registry, one.why) }));
      const host = nameOf(registry, peer);
      return [{ node, engine, peer, host, isReachable: isResponding(membership.view(peer)), hostIssues }];
    });
    const name = set.name ?? set.uuid;
    const primary = replicas.find(({ node }) => node.uuid === registry.masters.get(set.uuid)?.node);
    // Skip a replica set that exists only in the registry and runs on no host.
    return replicas.length === 0
      ? []
      : [{ set, name, cliName: cliNameOrId(name, set.uuid), replicas, primary }];
  });
}
