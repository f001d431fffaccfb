import { ActionView, EventView } from "#agent/api/dialects/senlin/action-view.ts";
import {
  ClusterActionBody,
  NodeActionBody,
  NodeOperationBody,
} from "#agent/api/dialects/senlin/operation-docs.ts";
import { SpecTypeView, TypeName } from "#agent/api/dialects/senlin/profile-policy-type-routes.ts";
import { VersionView } from "#agent/api/dialects/senlin/version-discovery.ts";
import {
  BindingView,
  ClusterView,
  NodeView,
  PolicyView,
  ProfileView,
  ReceiverView,
} from "#agent/api/dialects/senlin/response-views.ts";
import type { ApiDescription } from "#agent/api/openapi/api-description-types.ts";
import { described, Integer, object, Text } from "#agent/api/openapi/operation.ts";
const BASE = "/clustering/v1";

export const SENLIN: ApiDescription = {
  title: "muster's Senlin clusters API",
  about: `Manages scaling groups for clients of OpenStack's clustering service. In this API, a node is an instance created from a profile, and a cluster is a scaling group that maintains the desired number of nodes.

Changes to clusters and nodes return 202 and an action. Poll the action until its \`status\` is \`SUCCEEDED\`, \`FAILED\` or \`CANCELLED\`. While an action is running on a cluster, most other actions are rejected with 409 and \`Retry-After\`.

Send \`OpenStack-API-Version: clustering 1.14\` to use everything described here. With that header the paths are also served under \`/v1\`. Numbers and booleans may be sent as strings, and null is treated as omitted.`,
  base: "/clustering",
  pathOf: (method, url) => {
    if (method === "POST" && url === `${BASE}/actions`) return null;
    return url.endsWith("/versions") ? "/clustering" : url.replace(/^\/v1/, BASE);
  },
  headers: {
    "OpenStack-API-Version": described(Text, "The microversion, such as `clustering 1.14`. Default: 1.0."),
  },
  error: object({
    code: Integer,
    title: Text,
    explanation: Text,
    error: object({
      code: Integer,
      message: Text,
      type: described(Text, "The error type, such as `ResourceNotFound` or `ResourceIsLocked`."),
    }),
  }),
  named: {
    Profile: ProfileView,
    Policy: PolicyView,
    Cluster: ClusterView,
    Node: NodeView,
    Binding: BindingView,
    Receiver: ReceiverView,
    Action: ActionView,
    Event: EventView,
    TypeName,
    SpecType: SpecTypeView,
    Version: VersionView,
    ClusterAction: ClusterActionBody,
    NodeAction: NodeActionBody,
    NodeOperation: NodeOperationBody,
  },
  pathParams: {
    id: "UUID, UUID prefix or name of the object.",
    policy: "UUID or name of a policy.",
    type: "Name and version, such as `muster.instance-1.0`.",
    path: "A JSONPath into a node, such as `details.addresses`.",
  },
  chapters: {
    Clusters: "Scaling groups. Each maintains `desired_capacity` nodes created from one profile.",
    Nodes: "Instances, either in a cluster or standalone.",
    Profiles:
      'Templates for nodes, such as the spec `{"type": "muster.instance", "version": "1.0", "properties": {"system": "web", "memory": 64}}`. A spec never changes.',
    Policies: "Rules for how a cluster scales, heals and places its nodes.",
    Actions: "Operations on clusters and nodes. An action is available for as long as its job is retained.",
    Receivers:
      "URLs that trigger an action on a cluster. The `type` is `webhook`, which needs `cluster_id` and `action`, or `message`.",
    Service: "Information about the service that provides this API.",
  },
};
