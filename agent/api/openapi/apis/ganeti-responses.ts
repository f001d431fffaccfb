import { Type } from "typebox";

import { FILTER_FIELDS } from "#agent/api/dialects/ganeti/job-filters.ts";
import { ROLE_LETTERS } from "#agent/api/dialects/ganeti/node-roles.ts";
import {
  AnyObject,
  each,
  Flag,
  object,
  orNull,
  Text,
  Texts,
  described,
  Integer,
} from "#agent/api/openapi/api-description.ts";
import { AllocPolicy } from "#shared/registry/records/group.ts";
import { InstancePolicy } from "#shared/registry/records/instance-policy.ts";

const Anything = Type.Unknown();
const RECORD = {
  ...each("name uuid", Text),
  ...each("ctime mtime", described(Type.Number(), "Seconds since the epoch.")),
  serial_no: Integer,
  tags: Texts,
};
const Timestamp = described(Type.Tuple([Integer, Integer]), "Seconds since the epoch, and microseconds.");
const JobStatus = Type.Enum(["queued", "waiting", "running", "canceling", "success", "error", "canceled"]);
export const LogEntries = described(
  Type.Array(Type.Tuple([Integer, Timestamp, Text, Anything])),
  "Each with serial, time, kind and text.",
);

const Reference = object({ uri: Text }, { id: Type.Union([Text, Integer]), name: Text, uuid: Text });

const Info = object(
  {
    ...RECORD,
    master: described(Text, "The node that leads; empty while none does."),
    ...each("software_version vcs_version file_storage_dir", Text),
    ...each("enabled_hypervisors enabled_disk_templates architecture", Texts),
    ...each("hvparams beparams nicparams ndparams", AnyObject),
    ipolicy: InstancePolicy,
    candidate_pool_size: Integer,
  },
  { default_hypervisor: Text },
);

const Node = object({
  ...RECORD,
  role: Type.Enum(Object.values(ROLE_LETTERS)),
  ...each("offline drained master_candidate master_capable vm_capable", Flag),
  ...each(
    "mtotal mnode mfree dtotal dfree",
    described(orNull(Integer), "MiB; null while it does not answer."),
  ),
  ...each("ctotal cnos cnodes csockets sptotal spfree", orNull(Integer)),
  ...each("pinst_cnt sinst_cnt", Integer),
  ...each("pinst_list sinst_list", Texts),
  ...each("pip sip", Text),
  ndparams: AnyObject,
  "group.uuid": orNull(Text),
});

const Group = object({
  ...RECORD,
  alloc_policy: AllocPolicy,
  node_cnt: Integer,
  node_list: Texts,
  ipolicy: InstancePolicy,
  ...each("custom_ipolicy ndparams custom_ndparams diskparams custom_diskparams", AnyObject),
});

const Instance = object(
  {
    ...RECORD,
    status: described(
      Text,
      "`running`; `ADMIN_down`, `ADMIN_offline` or `USER_down`; or a fault that begins with `ERROR_`.",
    ),
    admin_state: Type.Enum(["up", "down", "offline"]),
    oper_state: described(orNull(Flag), "Whether it runs; null while its node does not answer."),
    ...each("oper_ram oper_vcpus network_port", orNull(Integer)),
    ...each("os disk_template", Text),
    pnode: orNull(Text),
    snodes: Texts,
    ...each(
      "nic.ips nic.macs nic.modes nic.uuids nic.names nic.links nic.networks nic.networks.names nic.bridges disk.uuids disk.names",
      Type.Array(orNull(Text)),
    ),
    "disk.sizes": Type.Array(Integer),
    disk_usage: Integer,
    beparams: object({ ...each("memory minmem maxmem vcpus spindle_use", Integer), auto_balance: Flag }),
    ...each("hvparams custom_hvparams custom_beparams custom_osparams", AnyObject),
    custom_nicparams: Type.Array(AnyObject),
  },
  {
    last_end: described(
      object({ reason: Text, exit_code: orNull(Integer), time: Type.Number(), output: Texts }),
      "How its program last ended unasked. Not in lists, like those below.",
    ),
    trouble: described(Text, "What is wrong with it now."),
    replica: described(Text, "`up to date` or `behind`, where it has one."),
    port: described(Integer, "Where it answers on its node."),
  },
);

const Network = object({
  ...RECORD,
  network: Text,
  ...each("gateway network6 gateway6 mac_prefix", orNull(Text)),
  ...each("free_count reserved_count", Integer),
  map: described(Text, "One character for each address: `X` taken, `.` free."),
  group_list: described(Type.Array(Texts), "Each with group, mode, link and VLAN."),
  inst_list: Texts,
  external_reservations: Text,
});

const Job = object(
  {
    id: Integer,
    status: JobStatus,
    summary: Texts,
    ops: described(Type.Array(AnyObject), "Its opcodes, each with `OP_ID` and its parameters."),
    opstatus: Texts,
    received_ts: Timestamp,
    ...each("start_ts end_ts", orNull(Timestamp)),
  },
  {
    opresult: described(
      Type.Array(Anything),
      "Of each opcode its result, or `[class, [message, kind]]` if it failed. Not in lists.",
    ),
    oplog: Type.Array(LogEntries),
  },
);

const Filter = object({
  uuid: Text,
  ...each("watermark priority", Integer),
  predicates: FILTER_FIELDS.predicates,
  action: FILTER_FIELDS.action,
  reason_trail: FILTER_FIELDS.reason_trail,
});

const Field = object(each("name title kind doc", Text));
const QueryResult = object({
  fields: Type.Array(Field),
  data: described(
    Type.Array(Type.Array(Type.Tuple([Integer, Anything]))),
    "Rows of `[status, value]`: 0 known, 1 no such field, 2 no data, 4 offline.",
  ),
});

export const RESPONSE_SCHEMAS = {
  Reference,
  Info,
  InstancePolicy,
  Node,
  Group,
  Instance,
  Network,
  Job,
  Filter,
  Field,
  QueryResult,
};
