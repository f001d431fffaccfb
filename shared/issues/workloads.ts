import { cliNameOrId } from "#shared/lib/human-readable-format.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { isAliveOrSuspect, hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { catchUp, enableServices, moveToReplica, recoverNodes, recreateDisks, restart } from "./remedies.ts";
import { instanceRunId } from "./local-detection.ts";

/** Returns the issues of instances, elastic clusters and services. */
export function workloadIssues(context: IssueContext): DetectedIssue[] {
  const members = membersByUid(context.registry).filter(({ peer }) =>
    isAliveOrSuspect(context.membership.view(peer)),
  );
  return [
    ...members.flatMap((member) => [...instanceIssues(context, member), ...serviceIssues(context, member)]),
    ...unmirroredIssues(context),
    ...elasticClusters(context),
    ...disabledServices(context),
  ];
}

function instanceIssues(context: IssueContext, { peer, name: host }: Member): DetectedIssue[] {
  const { report } = context.membership.view(peer);
  const failing = new Map(hostIssuesAt(context, peer).map(({ of, since }) => [of, since]));
  return (report?.instances?.instances ?? []).flatMap(
    ({ uuid, state, why, end, lost = [] }): DetectedIssue[] => {
      const instance = context.registry.instances.get(uuid);
      if (instance?.host !== peer || instance.wanted !== "up") return [];
      const { name } = instance;
      const cliName = cliNameOrId(name, uuid);
      const since = failing.get(instanceRunId(instance)) ?? null;
      const about = { subject: name, hosts: [host], since };
      if (lost.length > 0)
        return [
          {
            ...about,
            kind: "instance_disks_lost",
            summary: `disks of the instance ${name} are missing on ${host}`,
            meaning: "It is not started without them.",
            ...((instance.replica?.state ?? "behind") === "behind"
              ? {
                  remedy:
                    "Mount or restore them, and it starts by itself. If they are lost for good, give it EMPTY ones:",
                  ...recreateDisks(instance),
                }
              : { remedy: "Its replica has all of them. Let it run there:", ...moveToReplica(instance) }),
          },
        ];
      if (report?.troubles === undefined ? state !== "failed" : since === null) return [];
      const reason = why || end?.why;
      return [
        {
          ...about,
          kind: "instance_failing",
          summary: `the instance ${name} on ${host} ${end === undefined ? "does not start" : "ends again and again"}${reason === undefined ? "" : `: ${reason}`}`,
          meaning: "It does not serve. Its host tries again, ever later, up to once a minute.",
          remedy: `muster logs ${cliName} shows what it printed. Mend that, then:`,
          ...restart(instance),
        },
      ];
    },
  );
}

/** Reports failing services, except agents and databases, which have their own issue kinds. */
function serviceIssues(
  { membership }: IssueContext,
  { peer, name: host, engines = [] }: Member,
): DetectedIssue[] {
  const { report, clockOffsetMs } = membership.view(peer);
  const isOwn = (name: string, binary: string): boolean =>
    binary === "muster-agent" || engines.some((one) => one.name === name && one.engine === binary);
  return (report?.services ?? [])
    .filter(
      ({ name, state, since, disabled, binary }) =>
        state === "fail" && since !== null && !disabled && !isOwn(name, binary),
    )
    .map(({ name, output, since }) => ({
      kind: "service_failing",
      subject: `${name} on ${host}`,
      hosts: [host],
      since: (since ?? 0) - (clockOffsetMs ?? 0),
      summary: `the service ${name} on ${host} fails its check${output === "" ? "" : `: ${output}`}`,
      meaning: "muster only watches it, and does not restart it.",
      remedy: `Mend it on ${host}. How it is on the other hosts:`,
      command: "muster services",
    }));
}

function unmirroredIssues({ registry }: IssueContext): DetectedIssue[] {
  return [...registry.instances.values()].flatMap(
    ({ uuid, name, made, wanted: desired, replica }): DetectedIssue[] => {
      if (!made || desired !== "up" || replica?.state !== "behind") return [];
      const host = nameOf(registry, replica.host);
      return [
        {
          kind: "instance_unmirrored",
          subject: name,
          hosts: [host],
          since: null,
          summary: `the replica of the disks of ${name} on ${host} is behind`,
          meaning: "The instance cannot fail over, and its newest data is on one host only.",
          remedy: `It catches up by itself while ${host} answers. If that is lost, add --elsewhere to this, which waits for it:`,
          ...catchUp({ name, uuid }),
        },
      ];
    },
  );
}

function elasticClusters({ registry }: IssueContext): DetectedIssue[] {
  return [...registry.elasticClusters.values()]
    .filter(({ status }) => status === "error" || status === "warning")
    .map(({ id, name, reason, updatedAt }) => ({
      kind: "elastic_degraded",
      subject: name,
      hosts: [],
      since: updatedAt,
      summary: `the elastic cluster ${name} is not whole: ${reason}`,
      meaning: "Fewer of its nodes serve than are wanted.",
      remedy: "Replace the nodes that have failed:",
      ...recoverNodes({ name, uuid: id }),
    }));
}

function disabledServices({ registry }: IssueContext): DetectedIssue[] {
  const all = [...registry.serviceClusters.values()];
  const byName = Map.groupBy(all, ({ name }) => name);
  return all
    .filter(({ disabled }) => disabled)
    .map(({ id, name, binary, disabledReason, changedAt }) => ({
      kind: "service_disabled",
      subject: name,
      hosts: [],
      since: changedAt,
      summary: `the services ${name} are out of use${disabledReason === null ? "" : `: ${disabledReason}`}`,
      meaning: "Nothing new is placed on them.",
      remedy: "When the work on them is done:",
      ...enableServices({ name, id }, byName.get(name)?.length === 1 ? null : binary),
    }));
}
