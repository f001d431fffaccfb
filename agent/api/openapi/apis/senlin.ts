import { Type, type TSchema } from "typebox";

import { ACTIONS, EVENTS } from "#agent/api/dialects/senlin/actions.ts";
import { BINDINGS, CLUSTER_LISTING } from "#agent/api/dialects/senlin/clusters.ts";
import { BODY_SCHEMAS } from "#agent/api/dialects/senlin/body-schemas.ts";
import { NODE_LISTING } from "#agent/api/dialects/senlin/nodes.ts";
import { SPEC_LISTING } from "#agent/api/dialects/senlin/profiles-and-policies.ts";
import { RECEIVER_LISTING } from "#agent/api/dialects/senlin/receivers.ts";
import type { BodySchema } from "#agent/api/dialects/senlin/body-validation.ts";
import {
  AnyObject,
  each,
  Flag,
  returns,
  object,
  orNull,
  Text,
  described,
  Integer,
  type ApiDescription,
  type OperationDetails,
  type Fields,
} from "#agent/api/openapi/api-description.ts";

import {
  ClusterAction,
  NumberOrString,
  NodeAction,
  NodeOperation,
  queryOf,
  schemaOf,
  RESPONSE_SCHEMAS,
} from "./senlin-schemas.ts";

const { Profile, Policy, Cluster, Node, Binding, Receiver, Action, Event, TypeName, SpecType, Version } =
  RESPONSE_SCHEMAS;
const BASE = "/clustering/v1";

const under = (key: string, schema: TSchema): TSchema => object({ [key]: schema });
const one = (key: string, schema: TSchema, more?: OperationDetails): OperationDetails =>
  returns(under(key, schema), more);
const list = (key: string, schema: TSchema, query: Fields = {}): OperationDetails =>
  one(key, Type.Array(schema), { query });
/** Describes an operation whose request and response bodies are both wrapped in `key`. */
const change = (
  key: string,
  schema: BodySchema,
  status: 200 | 201 | 202,
  result: TSchema,
): OperationDetails => ({
  body: under(key, schemaOf(schema)),
  responses: status === 202 ? accepted(under(key, result)) : { [status]: { body: under(key, result) } },
});
const accepted = (body: TSchema) => ({
  202: { body, headers: { Location: "The URL of the action that carries it out." } },
});
const acts = (body: TSchema): OperationDetails => ({
  body,
  responses: accepted(object({ action: described(Text, "Its id.") })),
});
const deletes = (force: string): OperationDetails => ({
  query: { force: described(Flag, force) },
  responses: accepted(Type.Null()),
});
const NO_CONTENT: OperationDetails = { responses: { 204: {} } };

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
  named: { ...RESPONSE_SCHEMAS, ClusterAction, NodeAction, NodeOperation },
  pathParams: {
    id: "Its uuid, the beginning of that, or its name.",
    policy: "Uuid or name of a policy.",
    type: "Name and version, such as `muster.instance-1.0`.",
    path: "A JSONPath into a node, such as `details.addresses`.",
  },
  chapters: {
    Clusters: {
      about: "Nodes of one profile, whose number follows `desired_capacity`.",
      operations: {
        "GET /v1/clusters": [
          "listClusters",
          "List clusters",
          list("clusters", Cluster, queryOf(CLUSTER_LISTING)),
        ],
        "POST /v1/clusters": [
          "createCluster",
          "Create a cluster",
          change("cluster", BODY_SCHEMAS.newCluster, 202, Cluster),
        ],
        "GET /v1/clusters/:id": ["getCluster", "One cluster", one("cluster", Cluster)],
        "PATCH /v1/clusters/:id": [
          "changeCluster",
          "Change a cluster; another profile replaces its nodes",
          change("cluster", BODY_SCHEMAS.clusterChange, 202, Cluster),
        ],
        "DELETE /v1/clusters/:id": [
          "deleteCluster",
          "Delete a cluster with its nodes",
          deletes("Also while it is busy, or has policies or receivers."),
        ],
        "POST /v1/clusters/:id/actions": [
          "actOnCluster",
          "Resize, check or recover it, or change its nodes or policies",
          acts(ClusterAction),
        ],
        "POST /v1/clusters/:id/ops": [
          "operateCluster",
          "Run an operation on its nodes (since 1.4)",
          acts(NodeOperation),
        ],
        "GET /v1/clusters/:id/attrs/*": [
          "collectAttribute",
          "One attribute of all its nodes (since 1.2)",
          list("cluster_attributes", object({ id: Text, value: Type.Unknown() })),
        ],
        "GET /v1/clusters/:id/policies": [
          "listBindings",
          "List its policies",
          list("cluster_policies", Binding, queryOf(BINDINGS)),
        ],
        "GET /v1/clusters/:id/policies/:policy": [
          "getBinding",
          "One of its policies",
          one("cluster_policy", Binding),
        ],
      },
    },
    Nodes: {
      about: "Instances in a cluster, or by themselves.",
      operations: {
        "GET /v1/nodes": [
          "listNodes",
          "List nodes",
          list("nodes", Node, { ...queryOf(NODE_LISTING), cluster_id: Text }),
        ],
        "POST /v1/nodes": ["createNode", "Create a node", change("node", BODY_SCHEMAS.newNode, 202, Node)],
        "GET /v1/nodes/:id": ["getNode", "One node", one("node", Node, { query: { show_details: Flag } })],
        "PATCH /v1/nodes/:id": [
          "changeNode",
          "Change a node",
          change("node", BODY_SCHEMAS.nodeChange, 202, Node),
        ],
        "DELETE /v1/nodes/:id": ["deleteNode", "Delete a node", deletes("Also while it is busy.")],
        "POST /v1/nodes/:id/actions": ["actOnNode", "Check or recover a node", acts(NodeAction)],
        "POST /v1/nodes/:id/ops": [
          "operateNode",
          "Run an operation on a node (since 1.4)",
          acts(NodeOperation),
        ],
        "POST /v1/nodes/adopt": [
          "adoptNode",
          "Make a node of an instance (since 1.7)",
          one("node", Node, { body: schemaOf(BODY_SCHEMAS.adoption) }),
        ],
        "POST /v1/nodes/adopt-preview": [
          "previewAdoption",
          "The spec that its profile would have (since 1.7)",
          one("node_profile", under("node_preview", AnyObject), { body: schemaOf(BODY_SCHEMAS.adoption) }),
        ],
      },
    },
    Profiles: {
      about:
        'What nodes are made from, such as the spec `{"type": "muster.instance", "version": "1.0", "properties": {"system": "web", "memory": 64}}`. A spec never changes.',
      operations: {
        "GET /v1/profiles": [
          "listProfiles",
          "List profiles",
          list("profiles", Profile, queryOf(SPEC_LISTING)),
        ],
        "POST /v1/profiles": [
          "createProfile",
          "Create a profile",
          change("profile", BODY_SCHEMAS.newProfile, 201, Profile),
        ],
        "POST /v1/profiles/validate": [
          "validateProfile",
          "Check a spec (since 1.2)",
          change("profile", BODY_SCHEMAS.trial, 200, Profile),
        ],
        "GET /v1/profiles/:id": ["getProfile", "One profile", one("profile", Profile)],
        "PATCH /v1/profiles/:id": [
          "changeProfile",
          "Change its name or metadata",
          change("profile", BODY_SCHEMAS.profileChange, 200, Profile),
        ],
        "DELETE /v1/profiles/:id": ["deleteProfile", "Delete a profile that is not in use", NO_CONTENT],
        "GET /v1/profile-types": [
          "listProfileTypes",
          "List types of profiles",
          list("profile_types", TypeName),
        ],
        "GET /v1/profile-types/:type": [
          "getProfileType",
          "What its specs may say",
          one("profile_type", SpecType),
        ],
        "GET /v1/profile-types/:type/ops": [
          "listOperations",
          "The operations of its nodes (since 1.4)",
          one("operations", Type.Record(Text, object({ description: Text, parameters: AnyObject }))),
        ],
      },
    },
    Policies: {
      about: "How the clusters that they are attached to scale, heal, and place their nodes.",
      operations: {
        "GET /v1/policies": [
          "listPolicies",
          "List policies",
          list("policies", Policy, queryOf(SPEC_LISTING)),
        ],
        "POST /v1/policies": [
          "createPolicy",
          "Create a policy",
          change("policy", BODY_SCHEMAS.newPolicy, 201, Policy),
        ],
        "POST /v1/policies/validate": [
          "validatePolicy",
          "Check a spec (since 1.2)",
          change("policy", BODY_SCHEMAS.trial, 200, Policy),
        ],
        "GET /v1/policies/:id": ["getPolicy", "One policy", one("policy", Policy)],
        "PATCH /v1/policies/:id": [
          "renamePolicy",
          "Rename a policy",
          change("policy", BODY_SCHEMAS.policyChange, 200, Policy),
        ],
        "DELETE /v1/policies/:id": ["deletePolicy", "Delete a policy that is not attached", NO_CONTENT],
        "GET /v1/policy-types": ["listPolicyTypes", "List types of policies", list("policy_types", TypeName)],
        "GET /v1/policy-types/:type": [
          "getPolicyType",
          "What its specs may say",
          one("policy_type", SpecType),
        ],
      },
    },
    Actions: {
      about: "What is done with clusters and nodes, for as long as its job is kept.",
      operations: {
        "GET /v1/actions": ["listActions", "List actions", list("actions", Action, queryOf(ACTIONS))],
        "GET /v1/actions/:id": ["getAction", "One action", one("action", Action)],
        "PATCH /v1/actions/:id": [
          "cancelAction",
          "Cancel an action (since 1.12)",
          {
            body: under("action", under("status", Type.Literal("CANCELLED"))),
            responses: { 202: { body: object(each("code title message", Text)) } },
          },
        ],
        "GET /v1/events": [
          "listEvents",
          "List beginnings and ends of actions",
          list("events", Event, queryOf(EVENTS)),
        ],
        "GET /v1/events/:id": ["getEvent", "One event", one("event", Event)],
      },
    },
    Receivers: {
      about:
        "URLs that make a cluster act. The `type` is `webhook`, which needs `cluster_id` and `action`, or `message`.",
      operations: {
        "GET /v1/receivers": [
          "listReceivers",
          "List receivers",
          list("receivers", Receiver, { ...queryOf(RECEIVER_LISTING), cluster_id: Text }),
        ],
        "POST /v1/receivers": [
          "createReceiver",
          "Create a receiver",
          change("receiver", BODY_SCHEMAS.newReceiver, 201, Receiver),
        ],
        "GET /v1/receivers/:id": ["getReceiver", "One receiver", one("receiver", Receiver)],
        "PATCH /v1/receivers/:id": [
          "changeReceiver",
          "Change a receiver",
          change("receiver", BODY_SCHEMAS.receiverChange, 200, Receiver),
        ],
        "DELETE /v1/receivers/:id": ["deleteReceiver", "Delete a receiver", NO_CONTENT],
        "POST /v1/receivers/:id/notify": [
          "notifyReceiver",
          "Queue an action until the cluster is free",
          { ...NO_CONTENT, body: orNull(schemaOf(BODY_SCHEMAS.message)) },
        ],
        "POST /v1/webhooks/:id/trigger": [
          "triggerWebhook",
          "Call a webhook",
          {
            ...acts(orNull(object({}, each("count number", NumberOrString)))),
            about: "The body counts only where the receiver's `params` do not say how many nodes.",
            pathParams: { id: "The whole id of the receiver, which is its secret." },
            query: { V: described(Text, "`2`; with `1` the body is below `params`.") },
            needs: ["V"],
          },
        ],
      },
    },
    Service: {
      about: "What serves this API.",
      operations: {
        "GET ": [
          "listVersions",
          "The versions of this API",
          { responses: { 300: { body: under("versions", Type.Array(Version)) } } },
        ],
        "GET /v1": ["getVersion", "The range of microversions", one("version", Version)],
        "GET /v1/build-info": [
          "getBuildInfo",
          "Revisions",
          one("build_info", object(each("api engine", under("revision", Text)))),
        ],
        "GET /v1/services": [
          "listServices",
          "List the agents",
          list("services", object(each("id host binary state status", Text))),
        ],
      },
    },
  },
};
