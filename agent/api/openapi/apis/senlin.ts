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
  about: `Elastic clusters, as clients of OpenStack's clustering service expect. A node is an instance that is made from a profile; a cluster keeps as many as are wanted.

Changes of clusters and nodes are answered with 202 and an action: read it until its \`status\` is \`SUCCEEDED\`, \`FAILED\` or \`CANCELLED\`. While one is at work on a cluster, most others get 409 with \`Retry-After\`.

Send \`OpenStack-API-Version: clustering 1.14\` for all that is described here. With that header the paths are also served below \`/v1\`. Numbers and flags may be sent as texts, and null counts as left out.`,
  base: "/clustering",
  pathOf: (method, url) => {
    if (method === "POST" && url === `${BASE}/actions`) return null;
    return url.endsWith("/versions") ? "/clustering" : url.replace(/^\/v1/, BASE);
  },
  headers: { "OpenStack-API-Version": described(Text, "Such as `clustering 1.14`. Default: 1.0.") },
  error: object({
    code: Integer,
    title: Text,
    explanation: Text,
    error: object({
      code: Integer,
      message: Text,
      type: described(Text, "Such as `ResourceNotFound` or `ResourceIsLocked`."),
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
    id: "Its uuid, the beginning of that, or its name.",
    policy: "Uuid or name of a policy.",
    type: "Name and version, such as `muster.instance-1.0`.",
    path: "A JSONPath into a node, such as `details.addresses`.",
  },
  chapters: {
    Clusters: "Nodes of one profile, whose number follows `desired_capacity`.",
    Nodes: "Instances in a cluster, or by themselves.",
    Profiles:
      'What nodes are made from, such as the spec `{"type": "muster.instance", "version": "1.0", "properties": {"system": "web", "memory": 64}}`. A spec never changes.',
    Policies: "How the clusters that they are attached to scale, heal, and place their nodes.",
    Actions: "What is done with clusters and nodes, for as long as its job is kept.",
    Receivers:
      "URLs that make a cluster act. The `type` is `webhook`, which needs `cluster_id` and `action`, or `message`.",
    Service: "What serves this API.",
  },
};
