import { AnyObject, each, Integer, object, Texts, type Documented } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { hostParametersOf, policyOf } from "#shared/registry/queries/instance-policy.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { type HostGroup, AllocPolicy } from "#shared/registry/records/host-group.ts";
import { InstancePolicy } from "#shared/registry/records/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { toNdparams } from "./node-view.ts";
import { toSeconds } from "./python-json.ts";
import { RECORD_FIELDS } from "./operation-docs.ts";

export const GroupView = object({
  ...RECORD_FIELDS,
  alloc_policy: AllocPolicy,
  node_cnt: Integer,
  node_list: Texts,
  ipolicy: InstancePolicy,
  ...each("custom_ipolicy ndparams custom_ndparams diskparams custom_diskparams", AnyObject),
});

export function toGroups(queries: Pick<Queries, "registry">, groups: readonly HostGroup[]) {
  const { registry } = queries;
  const nodes = Map.groupBy(membersByUid(registry), (member) => groupOf(registry, member)?.uuid);
  return groups.map((group) => toGroup(queries, group, nodes.get(group.uuid) ?? []));
}

function toGroup({ registry }: Pick<Queries, "registry">, group: HostGroup, nodes: readonly Member[]) {
  const { name, uuid, allocPolicy, tags, createdAt, changedAt } = group;
  return {
    alloc_policy: allocPolicy,
    name,
    node_cnt: nodes.length,
    node_list: nodes.map((node) => node.name),
    ipolicy: policyOf(registry, group),
    custom_ipolicy: group.instancePolicy ?? {},
    diskparams: DISK_PARAMETERS,
    custom_diskparams: {},
    ndparams: toNdparams(hostParametersOf(registry, { group })),
    custom_ndparams: group.hostParameters ?? {},
    ctime: toSeconds(createdAt),
    mtime: toSeconds(changedAt),
    uuid,
    serial_no: versionOf(registry, "groups", uuid) ?? 1,
    tags,
  } satisfies Documented<typeof GroupView>;
}

/** Parameters per disk template; neither template has any. */
export const DISK_PARAMETERS = { diskless: {}, file: {} };
