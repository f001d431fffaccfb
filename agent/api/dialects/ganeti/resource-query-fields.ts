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
  ["ndp/cpu_speed", "ndp/cpu_speed", "float", "Relative CPU speed"],
  [
    "ndp/exclusive_storage",
    "ExclusiveStorage",
    "bool",
    "Whether each instance has exclusive use of its physical disks",
  ],
  ["ndp/oob_program", "OutOfBandProgram", "other", "Not used by muster"],
  ["ndp/ovs", "OpenvSwitch", "bool", "Not used by muster"],
  ["ndp/ovs_link", "OpenvSwitchLink", "other", "Not used by muster"],
  ["ndp/ovs_name", "OpenvSwitchName", "other", "Not used by muster"],
  ["ndp/spindle_count", "SpindleCount", "number", "Number of spindles (disks that work in parallel)"],
  ["ndp/ssh_port", "ndp/ssh_port", "number", "Not used by muster"],
);

const COMMON_FIELDS = fields(
  ["ctime", "CTime", "timestamp", "Creation time"],
  ["mtime", "MTime", "timestamp", "Last modification time"],
  ["serial_no", "SerialNo", "number", "Serial number, increased by each change"],
  ["tags", "Tags", "other", "Tags of the object"],
  ["uuid", "UUID", "text", "UUID of the object"],
);

const NODE = fields(
  ["name", "Node", "text", "Name of the node"],
  ["bootid", "BootID", "text", "Not reported by muster"],
  ["cnodes", "CNodes", "number", "NUMA nodes"],
  ["cnos", "CNOs", "number", "Logical CPUs of the node's operating system"],
  ["csockets", "CSockets", "number", "CPU sockets"],
  ["ctotal", "CTotal", "number", "Logical CPUs"],
  ["custom_ndparams", "CustomNodeParameters", "other", "Parameters that differ from the group's"],
  ["dfree", "DFree", "unit", "Free storage for instances, in MiB"],
  ["disk_state", "DiskState", "other", "Not used by muster"],
  ["drained", "Drained", "bool", "Whether the node is drained and accepts no new instances"],
  ["dtotal", "DTotal", "unit", "Storage for instances, in MiB"],
  ["group", "Group", "text", "Name of the node's group"],
  ["group.uuid", "GroupUUID", "text", "UUID of the node's group"],
  ["hv_state", "HypervisorState", "other", "Not used by muster"],
  ["master", "IsMaster", "bool", "Whether the node is the cluster leader"],
  [
    "master_candidate",
    "MasterC",
    "bool",
    "Whether the node votes in leader elections or is a standby for a voter",
  ],
  ["master_capable", "MasterCapable", "bool", "Whether the node can become a `master_candidate`"],
  ["mfree", "MFree", "unit", "Free memory, in MiB"],
  ["mnode", "MNode", "unit", "Memory used by the node's operating system, in MiB"],
  ["mtotal", "MTotal", "unit", "Memory, in MiB"],
  ["ndparams", "NodeParameters", "other", "Effective node parameters"],
  ["offline", "Offline", "bool", "Whether the node is marked offline"],
  ["pinst_cnt", "Pinst", "number", "Number of instances that run on the node"],
  ["pinst_list", "PriInstances", "other", "Names of instances that run on the node"],
  ["pip", "PrimaryIP", "text", "IP address of the node"],
  ["powered", "Powered", "bool", "Whether the node is responding"],
  ["role", "Role", "text", ROLE],
  ["sinst_cnt", "Sinst", "number", "Number of instances with this node as secondary"],
  ["sinst_list", "SecInstances", "other", "Names of instances with this node as secondary"],
  ["sip", "SecondaryIP", "text", "IP address of the node"],
  ["spfree", "SpFree", "number", "Not reported by muster"],
  ["sptotal", "SpTotal", "number", "Not reported by muster"],
  ["vm_capable", "VMCapable", "bool", "Whether the node can run instances"],
);

const GROUP = fields(
  ["name", "Group", "text", "Name of the group"],
  ["alloc_policy", "AllocPolicy", "text", "Allocation policy: whether new instances are placed in the group"],
  ["custom_diskparams", "CustomDiskParameters", "other", "Disk parameters that differ from the cluster's"],
  [
    "custom_ipolicy",
    "CustomInstancePolicy",
    "other",
    "Instance policy values that differ from the cluster's",
  ],
  ["custom_ndparams", "CustomNDParams", "other", "Node parameters that differ from the cluster's"],
  ["diskparams", "DiskParameters", "other", "Effective disk parameters"],
  ["ipolicy", "InstancePolicy", "other", "Effective instance policy"],
  ["ndparams", "NDParams", "other", "Effective node parameters"],
  ["node_cnt", "Nodes", "number", "Number of nodes"],
  ["node_list", "NodeList", "other", "Names of the nodes"],
  ["pinst_cnt", "Instances", "number", "Number of instances in the group"],
  ["pinst_list", "InstanceList", "other", "Names of the instances in the group"],
);

const NETWORK = fields(
  ["name", "Network", "text", "Name of the network"],
  [
    "external_reservations",
    "ExternalReservations",
    "text",
    "Reserved addresses that are never assigned to instances",
  ],
  ["free_count", "FreeCount", "number", "Number of free addresses"],
  ["gateway", "Gateway", "other", "IPv4 gateway"],
  ["gateway6", "IPv6Gateway", "other", "IPv6 gateway"],
  ["group_cnt", "NodeGroups", "number", "Number of connected node groups"],
  ["group_list", "GroupList", "other", "Connected node groups, each with its mode, link and VLAN"],
  ["inst_cnt", "Instances", "number", "Number of instances on the network"],
  ["inst_list", "InstanceList", "other", "Names of the instances on the network"],
  ["mac_prefix", "MacPrefix", "other", "MAC address prefix"],
  ["map", "Map", "text", "One character per address: X if reserved"],
  ["network", "Subnet", "text", "IPv4 subnet"],
  ["network6", "IPv6Subnet", "other", "IPv6 subnet"],
  ["reserved_count", "ReservedCount", "number", "Number of reserved addresses"],
);
const FILTER = fields(
  ["action", "Action", "other", "Action applied to matching jobs"],
  ["predicates", "Predicates", "other", "Conditions that a job must match"],
  ["priority", "Priority", "other", "Filters with lower values are evaluated first"],
  ["reason_trail", "ReasonTrail", "other", "Who created the filter, and why"],
  ["uuid", "UUID", "other", "UUID of the object"],
  ["watermark", "Watermark", "other", "Highest job ID when the filter was created"],
);
const LOCK = fields(
  ["name", "Name", "other", "Name of the locked resource"],
  ["mode", "Mode", "other", "Exclusive or shared"],
  ["owner", "Owner", "other", "Jobs holding the lock"],
  ["pending", "Pending", "other", "Jobs waiting for the lock"],
);
const JOB = fields(
  ["archived", "Archived", "bool", "Whether the job is archived and no longer listed"],
  ["end_ts", "End", "other", "When the job finished"],
  ["id", "ID", "number", "Job ID"],
  ["opend", "OpCode_end", "other", "When each opcode finished, if known"],
  ["opexec", "OpCode_exec", "other", "When each opcode acquired its locks, if known"],
  ["oplog", "OpCode_log", "other", "Log of each opcode"],
  ["oppriority", "OpCode_prio", "other", "Priority of each opcode"],
  ["opresult", "OpCode_result", "other", "Result of each opcode"],
  ["ops", "OpCodes", "other", "Opcodes of the job"],
  ["opstart", "OpCode_start", "other", "When each opcode started, if known"],
  ["opstatus", "OpCode_status", "other", "Status of each opcode"],
  ["priority", "Priority", "number", "Job priority, from -20 (most urgent) to 19"],
  ["received_ts", "Received", "other", "When the job was submitted"],
  ["start_ts", "Start", "other", "When the job started"],
  ["status", "Status", "text", "Job status"],
  ["summary", "Summary", "other", "Summary of each opcode"],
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
