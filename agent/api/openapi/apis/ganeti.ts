import { Type, type TSchema } from "typebox";

import { FILTER_FIELDS } from "#agent/api/dialects/ganeti/job-filters.ts";
import { OPCODES, type OpcodeName } from "#agent/api/dialects/ganeti/opcodes.ts";
import { RESOURCES } from "#agent/api/dialects/ganeti/query-resources.ts";
import { ROLE_LETTERS } from "#agent/api/dialects/ganeti/node-roles.ts";
import {
  AnyObject,
  each,
  Flag,
  returns,
  object,
  orNull,
  Text,
  Texts,
  described,
  Integer,
  type Chapter,
  type ApiDescription,
  type OperationDetails,
  type Fields,
} from "#agent/api/openapi/api-description.ts";

import { LogEntries, RESPONSE_SCHEMAS } from "./ganeti-responses.ts";
import { bodyOf, parametersOf } from "./ganeti-requests.ts";

const { Reference, Info, Node, Group, Instance, Network, Job, Filter, Field, QueryResult } = RESPONSE_SCHEMAS;

const queryFlag = (means: string): TSchema => described(Integer, `1: ${means}`);
const Role = Type.Enum(Object.keys(ROLE_LETTERS));
const JOB_QUERY = {
  "dry-run": queryFlag("only makes the checks."),
  reason: described(Text, "Is kept with the job."),
};

const job = (more: OperationDetails = {}): OperationDetails => ({
  ...more,
  query: { ...more.query, ...JOB_QUERY },
  responses: { 200: { means: "The id of its job.", body: Integer } },
});
/** Describes a job operation whose body holds an opcode's parameters, except those in the URL. */
const opcodeJob = (
  name: OpcodeName,
  fixed = "",
  query: Fields = {},
  more: OperationDetails = {},
): OperationDetails => job({ body: bodyOf(name, fixed.split(" ")), query, ...more });
const list = (full: TSchema): OperationDetails =>
  returns(Type.Union([Type.Array(full), Type.Array(Reference)]), {
    query: { bulk: queryFlag("whole objects in place of references.") },
  });

const listWithEtag = (full: TSchema): OperationDetails => {
  const { responses, ...details } = list(full);
  const headers = { "If-None-Match": described(Text, "With `bulk`: the `ETag` of an earlier answer.") };
  return { ...details, headers, responses: { ...responses, 304: { means: "Unchanged." } } };
};

function tags(path: string, of: string): Chapter["operations"] {
  const given = job({
    query: { tag: described(Texts, "The tags, unless the body lists them.") },
    body: orNull(Texts),
  });
  return {
    [`GET ${path}/tags`]: [`get${of}Tags`, "Its tags", returns(Texts)],
    [`PUT ${path}/tags`]: [`add${of}Tags`, "Add tags", given],
    [`DELETE ${path}/tags`]: [`remove${of}Tags`, "Remove tags", given],
  };
}

const NewInstance = parametersOf("OP_INSTANCE_CREATE", [], {
  __version__: described(Type.Literal(1), "Required, but in a list of several."),
});
const FilterRule = { ...object({}, FILTER_FIELDS), additionalProperties: false };
const FIELD_NAMES = { fields: described(Text, "Names of fields, with commas between them.") };
const UNIT = { ...OPCODES.OP_NODE_QUERY_STORAGE.takes, name: described(Text, "Of the storage unit.") };
const [I, N, G, W] = ["/2/instances/:instance", "/2/nodes/:node", "/2/groups/:group", "/2/networks/:network"];
const INSTANCE = "instance_name instance_uuid";
const NODE = "node_name node_uuid";

export const GANETI: ApiDescription = {
  title: "muster's Ganeti remote API",
  about: `Instances, nodes, node groups, networks and jobs, as clients of Ganeti 3.0 expect. A node is a host; an instance is a program, a container or a virtual machine.

Nearly every change is answered with the id of a job, also one that will fail. Read \`GET /2/jobs/{job}\` until its \`status\` is \`success\`, \`error\` or \`canceled\`; \`opresult\` has the result or the reason.

A body needs \`Content-Type: application/json\`. Parameters that an opcode does not know are refused, and null counts as left out. Sizes are MiB. Users of the file that the setting \`ganeti.users\` names may log in here, too.`,
  base: "",
  error: object({ code: described(Integer, "The status."), message: Text, explain: Text }),
  named: { ...RESPONSE_SCHEMAS, NewInstance, FilterRule },
  pathParams: {
    instance: "Name or uuid of an instance.",
    node: "Name or uuid of a node.",
    group: "Name or uuid of a node group.",
    network: "Name or uuid of a network.",
    disk: "Index of a disk, from 0.",
    job: "Id of a job.",
    filter: "Uuid of a filter.",
    resource: `One of ${Object.keys(RESOURCES)
      .map((name) => `\`${name}\``)
      .join(", ")}.`,
  },
  chapters: {
    Instances: {
      about: "What the cluster runs.",
      operations: {
        "GET /2/instances": ["listInstances", "List instances", listWithEtag(Instance)],
        "POST /2/instances": [
          "createInstance",
          "Create an instance, or import one",
          job({
            body: NewInstance,
            about:
              'It must fit the `ipolicy` of the cluster. By default that wants a card, for which `"nics": [{}]` will do.',
          }),
        ],
        "POST /2/instances-multi-alloc": [
          "createInstances",
          "Create several instances, each by a job of its own",
          job({ body: bodyOf("OP_INSTANCE_MULTI_ALLOC", [], { instances: Type.Array(NewInstance) }) }),
        ],
        "GET /2/os": ["listSystems", "What hosts let instances run", returns(Texts)],
        [`GET ${I}`]: ["getInstance", "One instance", returns(Instance)],
        [`DELETE ${I}`]: ["deleteInstance", "Delete it with its disks", opcodeJob("OP_INSTANCE_REMOVE")],
        [`GET ${I}/info`]: [
          "queryInstance",
          "All details, as the result of a job",
          job({ query: { static: queryFlag("without how it is now.") } }),
        ],
        [`GET ${I}/console`]: [
          "getConsole",
          "How to reach its console; 503 while it does not run",
          returns(
            object(each("instance kind", Text), { ...each("host user message", Text), command: Texts }),
          ),
        ],
        [`PUT ${I}/startup`]: ["startInstance", "Start it", opcodeJob("OP_INSTANCE_STARTUP", "force")],
        [`PUT ${I}/shutdown`]: ["stopInstance", "Stop it", opcodeJob("OP_INSTANCE_SHUTDOWN")],
        [`POST ${I}/reboot`]: ["rebootInstance", "Stop and start it", opcodeJob("OP_INSTANCE_REBOOT")],
        [`POST ${I}/reinstall`]: [
          "reinstallInstance",
          "Install its system anew",
          job({ body: orNull(object({}, { os: Text, start: Flag, osparams: AnyObject })) }),
        ],
        [`PUT ${I}/rename`]: ["renameInstance", "Rename it", opcodeJob("OP_INSTANCE_RENAME")],
        [`PUT ${I}/modify`]: [
          "changeInstance",
          "Change its memory, processors, disks, cards or parameters",
          opcodeJob(
            "OP_INSTANCE_SET_PARAMS",
            INSTANCE,
            {},
            { about: 'Each item of `disks` and `nics` is a change, such as `["add", -1, {"size": "1G"}]`.' },
          ),
        ],
        [`PUT ${I}/migrate`]: [
          "migrateInstance",
          "Move it to another node; a virtual machine keeps running",
          opcodeJob("OP_INSTANCE_MIGRATE"),
        ],
        [`PUT ${I}/failover`]: [
          "failOverInstance",
          "Stop it and start it on another node",
          opcodeJob("OP_INSTANCE_FAILOVER"),
        ],
        [`POST ${I}/disk/:disk/grow`]: [
          "growDisk",
          "Grow a disk by `amount`, or with `absolute` to it",
          opcodeJob("OP_INSTANCE_GROW_DISK"),
        ],
        [`POST ${I}/recreate-disks`]: [
          "recreateDisks",
          "Make lost disks anew, empty",
          opcodeJob("OP_INSTANCE_RECREATE_DISKS"),
        ],
        [`PUT ${I}/activate-disks`]: [
          "activateDisks",
          "List its disks, which are always active",
          opcodeJob("OP_INSTANCE_ACTIVATE_DISKS"),
        ],
        [`PUT ${I}/deactivate-disks`]: [
          "deactivateDisks",
          "Changes nothing",
          opcodeJob("OP_INSTANCE_DEACTIVATE_DISKS"),
        ],
        [`POST ${I}/replace-disks`]: [
          "replaceDisks",
          "Copy its disks to its replica anew, or to another node",
          job({
            body: orNull({ ...parametersOf("OP_INSTANCE_REPLACE_DISKS"), required: [] }),
            query: { mode: described(Text, "Required, here or in the body.") },
          }),
        ],
        [`PUT ${I}/prepare-export`]: [
          "prepareExport",
          "Prepare a move to another cluster",
          opcodeJob("OP_BACKUP_PREPARE", "mode", OPCODES.OP_BACKUP_PREPARE.takes, { needs: ["mode"] }),
        ],
        [`PUT ${I}/export`]: [
          "exportInstance",
          "Copy it to a node, or to another cluster",
          opcodeJob("OP_BACKUP_EXPORT"),
        ],
        ...tags(I, "Instance"),
      },
    },
    Nodes: {
      about: "The hosts of the cluster.",
      operations: {
        "GET /2/nodes": ["listNodes", "List nodes", listWithEtag(Node)],
        "POST /2/nodes": [
          "addNode",
          "Make a join token, or with `token` let the asked host join",
          returns(Type.Union([object({ ...each("id token", Text), expires_at_ms: Integer }), Reference]), {
            body: bodyOf("OP_NODE_ADD"),
          }),
        ],
        [`GET ${N}`]: ["getNode", "One node", returns(Node)],
        [`DELETE ${N}`]: [
          "removeNode",
          "Remove it for good",
          job({ query: { force: queryFlag("also one that is alive, or has instances.") } }),
        ],
        [`GET ${N}/role`]: ["getNodeRole", "Its role", returns(Role)],
        [`PUT ${N}/role`]: [
          "setNodeRole",
          "Give it a role",
          job({
            body: Role,
            query: {
              force: queryFlag("is accepted, and changes nothing."),
              "auto-promote": queryFlag("lets another node become a candidate."),
            },
          }),
        ],
        [`POST ${N}/modify`]: [
          "changeNode",
          "Change its role by flags, or its `ndparams`",
          opcodeJob("OP_NODE_SET_PARAMS", NODE),
        ],
        [`POST ${N}/evacuate`]: [
          "evacuateNode",
          "Move all its instances, each by a job of its own",
          job({
            body: orNull(parametersOf("OP_NODE_EVACUATE", NODE.split(" "))),
            about: "The body may be left out where the query names the target.",
            query: each("iallocator remote_node", Text),
          }),
        ],
        [`POST ${N}/migrate`]: [
          "migrateNode",
          "Migrate all its instances, each by a job of its own",
          opcodeJob("OP_NODE_MIGRATE", NODE),
        ],
        [`POST ${N}/powercycle`]: [
          "powerCycleNode",
          "A job that fails: hosts are not turned off",
          opcodeJob("OP_NODE_POWERCYCLE"),
        ],
        [`GET ${N}/storage`]: [
          "queryStorage",
          "Its storage units, as the result of a job",
          job({
            query: {
              storage_type: UNIT.storage_type,
              output_fields: described(Text, "Of `node,type,name,size,used,free,allocatable`."),
            },
            needs: ["output_fields"],
          }),
        ],
        [`PUT ${N}/storage/modify`]: [
          "changeStorage",
          "Take an `lvm-pv` out of use, or back into it",
          job({
            query: { ...UNIT, allocatable: queryFlag("in use.") },
            needs: ["storage_type", "name", "allocatable"],
          }),
        ],
        [`PUT ${N}/storage/repair`]: [
          "repairStorage",
          "Repair an `lvm-vg`",
          job({ query: UNIT, needs: ["storage_type", "name"] }),
        ],
        ...tags(N, "Node"),
      },
    },
    Groups: {
      about: "Nodes that belong together.",
      operations: {
        "GET /2/groups": ["listGroups", "List node groups", list(Group)],
        "POST /2/groups": ["createGroup", "Create a group", opcodeJob("OP_GROUP_ADD")],
        [`GET ${G}`]: ["getGroup", "One group", returns(Group)],
        [`DELETE ${G}`]: ["deleteGroup", "Delete a group without nodes", job()],
        [`PUT ${G}/rename`]: ["renameGroup", "Rename it", opcodeJob("OP_GROUP_RENAME", "group_name")],
        [`PUT ${G}/modify`]: [
          "changeGroup",
          "Change its policies",
          opcodeJob("OP_GROUP_SET_PARAMS", "group_name"),
        ],
        [`PUT ${G}/assign-nodes`]: [
          "assignNodes",
          "Put nodes into it",
          opcodeJob("OP_GROUP_ASSIGN_NODES", "group_name"),
        ],
        ...tags(G, "Group"),
      },
    },
    Networks: {
      about: "Pools of addresses for instances.",
      operations: {
        "GET /2/networks": ["listNetworks", "List networks", list(Network)],
        "POST /2/networks": ["createNetwork", "Create a network", opcodeJob("OP_NETWORK_ADD")],
        [`GET ${W}`]: ["getNetwork", "One network", returns(Network)],
        [`DELETE ${W}`]: ["deleteNetwork", "Delete a network that is not connected", job()],
        [`PUT ${W}/rename`]: ["renameNetwork", "Rename it", opcodeJob("OP_NETWORK_RENAME")],
        [`PUT ${W}/modify`]: [
          "changeNetwork",
          "Change it; `none` takes a value back",
          opcodeJob("OP_NETWORK_SET_PARAMS", "network_name"),
        ],
        [`PUT ${W}/connect`]: [
          "connectNetwork",
          "Connect a node group to it",
          opcodeJob("OP_NETWORK_CONNECT"),
        ],
        [`PUT ${W}/disconnect`]: [
          "disconnectNetwork",
          "Disconnect a node group",
          opcodeJob("OP_NETWORK_DISCONNECT"),
        ],
        ...tags(W, "Network"),
      },
    },
    Jobs: {
      about: "The jobs of all APIs, and filters that decide which of them run.",
      operations: {
        "GET /2/jobs": ["listJobs", "List jobs", list(Job)],
        "GET /2/jobs/:job": ["getJob", "One job with results and log", returns(Job)],
        "DELETE /2/jobs/:job": [
          "cancelJob",
          "Cancel a job; tells whether that worked, and why not",
          returns(Type.Tuple([Flag, Text])),
        ],
        "GET /2/jobs/:job/wait": [
          "waitForJob",
          "Wait up to 10 s for a change; null without one",
          returns(orNull(object({ job_info: Type.Array(Type.Unknown()), log_entries: LogEntries })), {
            about: "A client that cannot send a body with GET passes `index` to `GET /2/jobs/{job}` instead.",
            body: object(
              { fields: Texts },
              { previous_job_info: orNull(Type.Array(Type.Unknown())), previous_log_serial: orNull(Integer) },
            ),
          }),
        ],
        "GET /2/filters": ["listFilters", "List filters", list(Filter)],
        "POST /2/filters": [
          "createFilter",
          "Create a filter; answers with its uuid",
          returns(Text, { body: FilterRule }),
        ],
        "GET /2/filters/:filter": ["getFilter", "One filter", returns(Filter)],
        "PUT /2/filters/:filter": [
          "setFilter",
          "Replace or create a filter; answers with its uuid",
          returns(Text, { body: FilterRule }),
        ],
        "DELETE /2/filters/:filter": ["deleteFilter", "Delete a filter", returns(Type.Null())],
      },
    },
    Cluster: {
      about: "The cluster as a whole, and queries over all that is in it.",
      operations: {
        "GET /": ["listRoot", "What is below the root", returns(Type.Array(Reference))],
        "GET /2": ["listResources", "What is below `/2`", returns(Type.Array(Reference))],
        "GET /version": ["getVersion", "The version of this API: 2", returns(Integer)],
        "GET /2/features": ["listFeatures", "What clients may rely on", returns(Texts)],
        "GET /2/info": ["getInfo", "The cluster", returns(Info)],
        "PUT /2/modify": ["changeCluster", "Change its settings", opcodeJob("OP_CLUSTER_SET_PARAMS")],
        "PUT /2/redistribute-config": [
          "checkCopies",
          "Have every node check its copy of the registry",
          opcodeJob("OP_CLUSTER_REDIST_CONF"),
        ],
        ...tags("/2", "Cluster"),
        "GET /2/query/:resource": [
          "query",
          "Some fields of all objects of a kind",
          returns(QueryResult, { query: FIELD_NAMES, needs: ["fields"] }),
        ],
        "PUT /2/query/:resource": [
          "queryFiltered",
          "The same of those that pass a filter",
          returns(QueryResult, {
            query: FIELD_NAMES,
            body: orNull(
              object(
                {},
                {
                  fields: Texts,
                  qfilter: described(
                    orNull(Type.Array(Type.Unknown())),
                    'Such as `["&", ["=", "pnode", "a"], ["?", "oper_state"]]`.',
                  ),
                },
              ),
            ),
          }),
        ],
        "GET /2/query/:resource/fields": [
          "listFields",
          "The fields that a kind has",
          returns(object({ fields: Type.Array(Field) }), { query: FIELD_NAMES }),
        ],
      },
    },
  },
};
