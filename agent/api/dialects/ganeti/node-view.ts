import { Type } from "typebox";

import {
  AnyObject,
  described,
  each,
  Flag,
  Integer,
  object,
  orNull,
  Text,
  Texts,
  type Documented,
} from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import { isRunning } from "#shared/instances/status-views.ts";
import type { HostFacts, StoragePath } from "#shared/model/host-facts.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { hostParametersOf } from "#shared/registry/queries/instance-policy.ts";
import type { HostParameters } from "#shared/registry/records/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { ROLE_LETTERS, type NodeRole } from "./node-roles.ts";
import { toSeconds } from "./python-json.ts";
import { RECORD_FIELDS } from "./operation-docs.ts";
import { hostLoad, instancesOn } from "#shared/registry/queries/host-load.ts";

const MIB = 1024 * 1024;

/** Resource fields of an unresponsive or offline node. */
const NO_LIVE_DATA = {
  dtotal: null,
  dfree: null,
  sptotal: null,
  spfree: null,
  mtotal: null,
  mnode: null,
  mfree: null,
  ctotal: null,
  cnos: null,
  cnodes: null,
  csockets: null,
};

export const NodeView = object({
  ...RECORD_FIELDS,
  role: Type.Enum(Object.values(ROLE_LETTERS)),
  ...each("offline drained master_candidate master_capable vm_capable", Flag),
  ...each(
    "mtotal mnode mfree dtotal dfree",
    described(orNull(Integer), "In MiB; null while the node is unreachable."),
  ),
  ...each("ctotal cnos cnodes csockets sptotal spfree", orNull(Integer)),
  ...each("pinst_cnt sinst_cnt", Integer),
  ...each("pinst_list sinst_list", Texts),
  ...each("pip sip", Text),
  ndparams: AnyObject,
  "group.uuid": orNull(Text),
});

/** Formats a node for bulk lists, with sizes in MiB. */
export function toNode(queries: Queries, member: Member, role: NodeRole) {
  const { instances, replicas } = instancesOn(queries.registry, member.peer);
  const { registry } = queries;
  const { name, uuid, addr, tags = [], addedAt, changedAt = 0 } = member;
  return {
    name,
    offline: role === "offline",
    master_candidate: role === "master" || role === "master-candidate",
    drained: role === "drained",
    ...liveOf(queries, member, role),
    pinst_cnt: instances.length,
    sinst_cnt: replicas.length,
    pip: addr,
    sip: addr,
    role: ROLE_LETTERS[role],
    pinst_list: instances.map((instance) => instance.name),
    sinst_list: replicas.map((instance) => instance.name),
    master_capable: true,
    vm_capable: true,
    ndparams: toNdparams(hostParametersOf(registry, { member })),
    "group.uuid": groupOf(registry, member)?.uuid ?? null,
    ctime: toSeconds(addedAt),
    mtime: toSeconds(Math.max(addedAt, changedAt, member.failedAt ?? 0, member.tookOverAt ?? 0)),
    uuid,
    serial_no: versionOf(registry, "members", member.peer) ?? 1,
    tags,
  } satisfies Documented<typeof NodeView>;
}

export function storageOf(facts: HostFacts): StoragePath | undefined {
  return facts.live.storage.find(({ kind }) => kind === "persistent");
}

/** Returns a host's inventory, or null if it is unresponsive. The local host's is read directly. */
export function factsOf({ agent, inventory, membership }: Queries, { peer }: Member): HostFacts | null {
  if (peer === agent.peer) return inventory.current();
  return membership.isAlive(peer) ? (membership.view(peer).report?.facts ?? null) : null;
}

export function toMib(bytes: number): number;
export function toMib(bytes: number | null | undefined): number | null;
export function toMib(bytes: number | null | undefined): number | null {
  return bytes === null || bytes === undefined ? null : Math.floor(bytes / MIB);
}

export const GANETI_ONLY_NDPARAMS = {
  oob_program: "",
  ovs: false,
  ovs_name: "switch1",
  ovs_link: "",
  ssh_port: 22,
};

export function toNdparams({ spindle_count, exclusive_storage, cpu_speed }: HostParameters) {
  return { ...GANETI_ONLY_NDPARAMS, spindle_count, exclusive_storage, cpu_speed };
}

/** Returns the memory allocated to running instances, and what stays free if they use all of it. */
function memoryOf(queries: Queries, { peer }: Member, free: number) {
  const reported = liveReportOf(queries, peer)?.instances;
  const running = reported?.instances.filter((report) => isRunning({ report }) === true) ?? [];
  const given = running.reduce((sum, { memory }) => sum + memory, 0);
  return { given, free: Math.max(0, free + (reported?.used ?? 0) - given) };
}

function disksOf(queries: Queries, { peer }: Member, free: number) {
  const { disk } = hostLoad(queries.registry, peer);
  const total = liveReportOf(queries, peer)?.instances?.room ?? free;
  return { dtotal: total, dfree: Math.max(0, total - disk) };
}

function liveOf(queries: Queries, member: Member, role: NodeRole) {
  const facts = role === "offline" ? null : factsOf(queries, member);
  if (facts === null) return NO_LIVE_DATA;
  const { cpu, memory_total } = facts.static;
  const storage = storageOf(facts);
  const total = toMib(memory_total);
  const memory = memoryOf(queries, member, toMib(facts.live.memory_free));
  return {
    ...disksOf(queries, member, toMib(storage?.free) ?? 0),
    sptotal: null,
    spfree: null,
    mtotal: total,
    // `mnode`, `mfree` and the running instances' memory must add up to `mtotal`.
    mnode: Math.max(0, total - memory.free - memory.given),
    mfree: memory.free,
    ctotal: cpu.logical_cores,
    cnos: cpu.logical_cores,
    cnodes: cpu.numa_nodes ?? 1,
    csockets: cpu.sockets ?? 1,
  };
}
