import type { Queries } from "#agent/api/ports.ts";
import { exportsOn } from "#shared/instances/export-lookup.ts";
import { listedJobs } from "#shared/jobs/job-list.ts";
import { allGroups } from "#shared/registry/queries/host-groups.ts";
import { filtersInOrder } from "#shared/registry/queries/job-filters.ts";
import { isJobRunning, liveJobs } from "#shared/registry/queries/jobs.ts";

import { toFilter } from "./job-filters.ts";
import { toGroups } from "./node-group-view.ts";
import { toFullJob } from "./job-view.ts";
import { allNetworks } from "./network-view.ts";
import { nodesByName, allNodes } from "./nodes.ts";
import { fields, type Resource, type Row } from "./resource-query-types.ts";
import { INSTANCE_FIELDS, instanceRows } from "./instance-query-fields.ts";

const ROLE = "M master, C master candidate, R regular, D drained, O offline";

const PARAMETERS = fields(
  ["ndp/cpu_speed", "ndp/cpu_speed", "float", "Speed of the processors, as a multiple"],
  ["ndp/exclusive_storage", "ExclusiveStorage", "bool", "Whether no two instances share a disk"],
  ["ndp/oob_program", "OutOfBandProgram", "other", "Not used here"],
  ["ndp/ovs", "OpenvSwitch", "bool", "Not used here"],
  ["ndp/ovs_link", "OpenvSwitchLink", "other", "Not used here"],
  ["ndp/ovs_name", "OpenvSwitchName", "other", "Not used here"],
  ["ndp/spindle_count", "SpindleCount", "number", "Disks that work side by side"],
  ["ndp/ssh_port", "ndp/ssh_port", "number", "Not used here"],
);

const COMMON_FIELDS = fields(
  ["ctime", "CTime", "timestamp", "When it was made"],
  ["mtime", "MTime", "timestamp", "When it was changed last"],
  ["serial_no", "SerialNo", "number", "Rises with each change"],
  ["tags", "Tags", "other", "Its tags"],
  ["uuid", "UUID", "text", "Its UUID"],
);

const NODE = fields(
  ["name", "Node", "text", "Name of the node"],
  ["bootid", "BootID", "text", "Not known here"],
  ["cnodes", "CNodes", "number", "NUMA nodes"],
  ["cnos", "CNOs", "number", "Logical processors of the system"],
  ["csockets", "CSockets", "number", "Processor sockets"],
  ["ctotal", "CTotal", "number", "Logical processors"],
  ["custom_ndparams", "CustomNodeParameters", "other", "Parameters that differ from the group's"],
  ["dfree", "DFree", "unit", "Free storage for instances, in MiB"],
  ["disk_state", "DiskState", "other", "Not used here"],
  ["drained", "Drained", "bool", "Whether it gets nothing new"],
  ["dtotal", "DTotal", "unit", "Storage for instances, in MiB"],
  ["group", "Group", "text", "Name of its group"],
  ["group.uuid", "GroupUUID", "text", "UUID of its group"],
  ["hv_state", "HypervisorState", "other", "Not used here"],
  ["master", "IsMaster", "bool", "Whether it leads the cluster"],
  ["master_candidate", "MasterC", "bool", "Whether it votes or stands by"],
  ["master_capable", "MasterCapable", "bool", "Whether it could become a candidate"],
  ["mfree", "MFree", "unit", "Free memory, in MiB"],
  ["mnode", "MNode", "unit", "Memory that the system itself uses, in MiB"],
  ["mtotal", "MTotal", "unit", "Memory, in MiB"],
  ["ndparams", "NodeParameters", "other", "Parameters in force"],
  ["offline", "Offline", "bool", "Whether it is marked as offline"],
  ["pinst_cnt", "Pinst", "number", "Instances that run on it"],
  ["pinst_list", "PriInstances", "other", "Names of instances that run on it"],
  ["pip", "PrimaryIP", "text", "Its address"],
  ["powered", "Powered", "bool", "Whether it answers"],
  ["role", "Role", "text", ROLE],
  ["sinst_cnt", "Sinst", "number", "Instances that it stands by for"],
  ["sinst_list", "SecInstances", "other", "Names of instances that it stands by for"],
  ["sip", "SecondaryIP", "text", "Its address"],
  ["spfree", "SpFree", "number", "Not known here"],
  ["sptotal", "SpTotal", "number", "Not known here"],
  ["vm_capable", "VMCapable", "bool", "Whether it may run instances"],
);

const GROUP = fields(
  ["name", "Group", "text", "Name of the group"],
  ["alloc_policy", "AllocPolicy", "text", "Whether instances are placed in it"],
  ["custom_diskparams", "CustomDiskParameters", "other", "Disk parameters that differ from the cluster's"],
  [
    "custom_ipolicy",
    "CustomInstancePolicy",
    "other",
    "What of the instance policy differs from the cluster's",
  ],
  ["custom_ndparams", "CustomNDParams", "other", "Node parameters that differ from the cluster's"],
  ["diskparams", "DiskParameters", "other", "Disk parameters in force"],
  ["ipolicy", "InstancePolicy", "other", "Instance policy in force"],
  ["ndparams", "NDParams", "other", "Node parameters in force"],
  ["node_cnt", "Nodes", "number", "Number of nodes"],
  ["node_list", "NodeList", "other", "Names of the nodes"],
  ["pinst_cnt", "Instances", "number", "Instances in it"],
  ["pinst_list", "InstanceList", "other", "Names of the instances in it"],
);

const NETWORK = fields(
  ["name", "Network", "text", "Name of the network"],
  ["external_reservations", "ExternalReservations", "text", "Addresses that no instance gets"],
  ["free_count", "FreeCount", "number", "Addresses that are left"],
  ["gateway", "Gateway", "other", "Its gateway"],
  ["gateway6", "IPv6Gateway", "other", "Its IPv6 gateway"],
  ["group_cnt", "NodeGroups", "number", "Number of node groups that are connected to it"],
  ["group_list", "GroupList", "other", "Those groups, each with mode, link and VLAN"],
  ["inst_cnt", "Instances", "number", "Number of instances in it"],
  ["inst_list", "InstanceList", "other", "Names of the instances in it"],
  ["mac_prefix", "MacPrefix", "other", "How hardware addresses in it begin"],
  ["map", "Map", "text", "A character for each address: X for those that are taken"],
  ["network", "Subnet", "text", "Its addresses"],
  ["network6", "IPv6Subnet", "other", "Its IPv6 addresses"],
  ["reserved_count", "ReservedCount", "number", "Addresses that are taken"],
);
const FILTER = fields(
  ["action", "Action", "other", "What is done with jobs under it"],
  ["predicates", "Predicates", "other", "What these jobs are like"],
  ["priority", "Priority", "other", "The lowest one is asked first"],
  ["reason_trail", "ReasonTrail", "other", "Who made it, and why"],
  ["uuid", "UUID", "other", "Its UUID"],
  ["watermark", "Watermark", "other", "The highest id that a job had when it was made"],
);
const LOCK = fields(
  ["name", "Name", "other", "What is locked"],
  ["mode", "Mode", "other", "Exclusive or shared"],
  ["owner", "Owner", "other", "Jobs that hold it"],
  ["pending", "Pending", "other", "Jobs that wait for it"],
);
const JOB = fields(
  ["archived", "Archived", "bool", "Whether it is no longer listed"],
  ["end_ts", "End", "other", "When it ended"],
  ["id", "ID", "number", "Its number"],
  ["opend", "OpCode_end", "other", "When its opcodes ended, where that is known"],
  ["opexec", "OpCode_exec", "other", "When its opcodes got their locks, where that is known"],
  ["oplog", "OpCode_log", "other", "What its opcodes have said"],
  ["oppriority", "OpCode_prio", "other", "Priorities of its opcodes"],
  ["opresult", "OpCode_result", "other", "Results of its opcodes"],
  ["ops", "OpCodes", "other", "Its opcodes"],
  ["opstart", "OpCode_start", "other", "When its opcodes began, where that is known"],
  ["opstatus", "OpCode_status", "other", "How its opcodes are"],
  ["priority", "Priority", "number", "From -20, the most urgent, to 19"],
  ["received_ts", "Received", "other", "When it was submitted"],
  ["start_ts", "Start", "other", "When it began"],
  ["status", "Status", "text", "How it is"],
  ["summary", "Summary", "other", "Its opcodes in short"],
);
const EXPORT = fields(
  ["node", "Node", "text", "Name of the node"],
  ["export", "Export", "text", "Name of the export"],
);

export const RESOURCES: Readonly<Record<string, Resource>> = {
  node: { fields: [...NODE, ...PARAMETERS, ...COMMON_FIELDS], rows: nodeRows },
  group: { fields: [...GROUP, ...PARAMETERS, ...COMMON_FIELDS], rows: groupRows },
  instance: { fields: [...INSTANCE_FIELDS, ...COMMON_FIELDS], rows: instanceRows },
  network: { fields: [...NETWORK, ...COMMON_FIELDS], rows: networkRows },
  filter: { fields: FILTER, rows: ({ registry }) => filtersInOrder(registry).map(toFilter) },
  job: { fields: JOB, rows: jobRows },
  lock: { fields: LOCK, rows: lockRows },
  export: { fields: EXPORT, rows: exportRows },
};

function nodeRows(queries: Queries): readonly Row[] {
  const { registry } = queries;
  const groups = new Map(allGroups(registry).map(({ uuid, name }) => [uuid, name]));
  const own = new Map(registry.members.values().map(({ uuid, hostParameters }) => [uuid, hostParameters]));
  return allNodes(queries).map((node) => ({
    ...node,
    ...withPrefix(node.ndparams),
    master: node.role === "M",
    group: groups.get(node["group.uuid"] ?? "") ?? null,
    custom_ndparams: own.get(node.uuid) ?? {},
    powered: node.mtotal !== null,
    hv_state: {},
    disk_state: {},
  }));
}

function groupRows(queries: Queries): readonly Row[] {
  const nodes = new Map(allNodes(queries).map((node) => [node.name, node.pinst_list]));
  return toGroups(queries, allGroups(queries.registry)).map((group) => {
    const instances = group.node_list.flatMap((node) => nodes.get(node) ?? []);
    return { ...group, ...withPrefix(group.ndparams), pinst_cnt: instances.length, pinst_list: instances };
  });
}

function networkRows(queries: Queries): readonly Row[] {
  return allNetworks(queries).map((network) => ({
    ...network,
    group_cnt: network.group_list.length,
    inst_cnt: network.inst_list.length,
  }));
}

/** Returns one query row per instance export, and one per node that has no exports. */
function exportRows(queries: Queries): readonly Row[] {
  return nodesByName(queries).flatMap((node) => {
    const names = exportsOn(queries, node).map(({ name }) => name);
    return (names.length === 0 ? [null] : names).map((name) => ({ node: node.name, export: name }));
  });
}

/** Returns the rows of a job query, including archived jobs, since a filter may select them by id. */
function jobRows({ registry }: Queries): readonly Row[] {
  const listed = new Set(listedJobs(registry).map(({ id }) => id));
  return [...registry.jobs.values()]
    .sort((a, b) => a.id - b.id)
    .map((job) => {
      const full = toFullJob(registry, job);
      const last = job.ops.length - 1;
      const startTimes = job.ops.map((_op, index) => (index === 0 ? full.start_ts : null));
      return {
        ...full,
        archived: !listed.has(job.id),
        priority: job.priority,
        oppriority: job.ops.map(() => job.priority),
        opstart: startTimes,
        opexec: startTimes,
        opend: job.ops.map((_op, index) => (index === last ? full.end_ts : null)),
      };
    });
}

function lockRows({ registry }: Queries): readonly Row[] {
  const claims = liveJobs(registry).flatMap((job) => job.locks.map((lock) => ({ ...lock, job })));
  return [...Map.groupBy(claims, ({ object }) => object)].map(([name, all]) => {
    const held = all.filter(({ job }) => isJobRunning(job));
    const modeOf = (shared = false): string => (shared ? "shared" : "exclusive");
    return {
      name,
      mode: held[0] === undefined ? null : modeOf(held[0].shared),
      owner: held.length === 0 ? null : held.map(({ job }) => `job${job.id}`),
      pending: all
        .filter(({ job }) => !isJobRunning(job))
        .map(({ shared, job }) => [modeOf(shared), [`job${job.id}`]]),
    };
  });
}

function withPrefix(parameters: Row): Row {
  return Object.fromEntries(Object.entries(parameters).map(([name, value]) => [`ndp/${name}`, value]));
}
