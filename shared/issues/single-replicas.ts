import { REPLICAS_DEFAULT } from "#shared/databases/plans/provision-replica-set.ts";
import { liveReportOf, whyUnschedulable } from "#shared/instances/cluster-view.ts";
import { cliNameOrId } from "#shared/lib/human-readable-format.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { isImplicitlySingle } from "#shared/registry/level-6/readers.ts";
import { databases } from "#shared/registry/queries/databases.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { scaleDatabase } from "./remedies.ts";
import type { DetectedIssue, IssueContext } from "./rule-types.ts";

/** Advises of databases that have kept their only replica while the cluster has grown large enough for failover. */
export function singleReplicaIssues(context: IssueContext): DetectedIssue[] {
  const { registry } = context;
  const singles = databases(registry).filter(
    ({ isManaged, replicaCount, record }) =>
      isManaged && replicaCount === 1 && !(record.isSingleByChoice ?? isImplicitlySingle(registry, record)),
  );
  if (singles.length === 0) return [];
  const hosts = membersByUid(registry).filter((host) => whyUnschedulable(context, host) === null);
  if (hosts.length < REPLICAS_DEFAULT) return [];
  return singles.flatMap(({ id, name, engine, isHosted, replicas }): DetectedIssue[] => {
    if (engine === undefined || !isHosted) return [];
    const equipped = hosts.filter(({ peer }) => liveReportOf(context, peer)?.engines?.includes(engine));
    const add =
      equipped.length < REPLICAS_DEFAULT
        ? `Install ${ENGINES[engine].package} on ${REPLICAS_DEFAULT} hosts, and add replicas`
        : "Add replicas";
    const keep = ` If one replica is enough, \`muster databases scale ${cliNameOrId(name, id)} 1\` ends this advice.`;
    return [
      {
        kind: "database_single_replica",
        subject: name,
        hosts: replicas.map(({ hostname }) => hostname),
        since: null,
        summary: `Database ${name} has only one replica, although the cluster now has ${registry.members.size} hosts`,
        meaning: `It is down whenever ${replicas[0]?.hostname} is, and the loss of that host loses all writes since the last backup.${keep}`,
        remedy: `${add}. If a manifest sets \`replicas\` for it, change that too:`,
        ...scaleDatabase({ name, uuid: id }, REPLICAS_DEFAULT),
      },
    ];
  });
}
