import { InfoView } from "#agent/api/dialects/ganeti/cluster-info.ts";
import { GroupView } from "#agent/api/dialects/ganeti/node-group-view.ts";
import { InstanceResponse } from "#agent/api/dialects/ganeti/instance-view.ts";
import { NewInstanceBody } from "#agent/api/dialects/ganeti/instances.ts";
import { FilterRule, FilterView } from "#agent/api/dialects/ganeti/job-filters.ts";
import { JobView } from "#agent/api/dialects/ganeti/job-view.ts";
import { NetworkView } from "#agent/api/dialects/ganeti/network-view.ts";
import { NodeView } from "#agent/api/dialects/ganeti/node-view.ts";
import { Reference } from "#agent/api/dialects/ganeti/operation-docs.ts";
import { RESOURCES } from "#agent/api/dialects/ganeti/resource-query-fields.ts";
import { FieldView, QueryResult } from "#agent/api/dialects/ganeti/resource-query-routes.ts";
import type { ApiDescription } from "#agent/api/openapi/api-description-types.ts";
import { described, Integer, object, Text } from "#agent/api/openapi/operation.ts";
import { InstancePolicy } from "#shared/registry/records/instance-policy.ts";

export const GANETI: ApiDescription = {
  title: "muster's Ganeti remote API",
  about: `Manages instances, nodes, node groups, networks and jobs for clients of Ganeti 3.0. In this API, a node is a host; an instance is a program, a container or a virtual machine.

Nearly every change returns a job ID, even if the job will fail. Poll \`GET /2/jobs/{job}\` until its \`status\` is \`success\`, \`error\` or \`canceled\`; \`opresult\` has the result or the reason.

A body needs \`Content-Type: application/json\`. Unknown opcode parameters are rejected, and null is treated as omitted. Sizes are in MiB. This API also accepts the users in the file named by the setting \`ganeti.users\`.`,
  base: "",
  error: object({ code: described(Integer, "The HTTP status code."), message: Text, explain: Text }),
  named: {
    Reference,
    Info: InfoView,
    InstancePolicy,
    Node: NodeView,
    Group: GroupView,
    Instance: InstanceResponse,
    Network: NetworkView,
    Job: JobView,
    Filter: FilterView,
    Field: FieldView,
    QueryResult,
    NewInstance: NewInstanceBody,
    FilterRule,
  },
  pathParams: {
    instance: "Name or UUID of an instance.",
    node: "Name or UUID of a node.",
    group: "Name or UUID of a node group.",
    network: "Name or UUID of a network.",
    disk: "Index of a disk, from 0.",
    job: "ID of a job.",
    filter: "UUID of a filter.",
    resource: `One of ${Object.keys(RESOURCES)
      .map((name) => `\`${name}\``)
      .join(", ")}.`,
  },
  chapters: {
    Instances: "The programs, containers and virtual machines that the cluster runs.",
    Nodes: "The hosts of the cluster.",
    Groups: "Node groups, which muster calls host groups.",
    Networks: "Pools of addresses for instances.",
    Jobs: "The jobs of all APIs, and filters that decide which of them run.",
    Cluster: "Cluster-wide operations and resource queries.",
  },
};
