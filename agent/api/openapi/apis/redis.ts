import { ActionView } from "#agent/api/dialects/redis/database-actions.ts";
import { BdbView } from "#agent/api/dialects/redis/database-view.ts";
import { BdbBody } from "#agent/api/dialects/redis/database-spec.ts";
import { BootstrapView } from "#agent/api/dialects/redis/bootstrap.ts";
import { ClusterView } from "#agent/api/dialects/redis/cluster.ts";
import { LicenseView } from "#agent/api/dialects/redis/license.ts";
import { NodeStatusView } from "#agent/api/dialects/redis/node-status.ts";
import { NodeView } from "#agent/api/dialects/redis/nodes.ts";
import { PolicyView } from "#agent/api/dialects/redis/cluster-policy.ts";
import { RoleView } from "#agent/api/dialects/redis/user-roles.ts";
import { BootstrapBody } from "#agent/api/dialects/redis/bootstrap-schemas.ts";
import { UserView } from "#agent/api/dialects/redis/users.ts";
import {
  AnyObject,
  returns,
  object,
  Text,
  described,
  type ApiDescription,
  type OperationDetails,
} from "#agent/api/openapi/api-description.ts";
import { RecoveryOutline } from "#shared/contract/bootstrap.ts";

const ErrorBody = object(
  {
    error_code: described(Text, "A stable name, such as `config_error`, `node_not_found` or `quorum_lost`."),
    description: described(Text, "For people."),
  },
  { error_details: described(AnyObject, "`message`, and `field` and `rule` where a field is at fault.") },
);

const EMPTY: OperationDetails = { responses: { 200: {} } };
const started = (needs: string): OperationDetails => ({
  about: `${needs} The work continues in the background: read \`GET /v1/bootstrap\` until the state is \`completed\` or \`error\`.`,
  responses: { 200: { means: "Started; no body." } },
});
const WOULD_FAIL = { 406: { means: "It would fail.", body: ErrorBody } };
const VALIDATED: OperationDetails = {
  responses: { 200: { means: "It would work; no body." }, ...WOULD_FAIL },
};
const FIELDS: OperationDetails = {
  query: { fields: described(Text, "Only these fields, with commas between them.") },
};
const METRICS: OperationDetails = {
  query: { metrics: described(Text, "Only these figures, with commas between them.") },
};
const DRY = "With `dry_run` it is only checked.";

export const REDIS: ApiDescription = {
  title: "muster's Redis Enterprise API",
  about: `Creates, joins and recovers a cluster, and manages its nodes, users and Redis databases, as clients of Redis Enterprise expect. A node is a host.

A request that is well-formed and cannot be done is refused with 406. In a body, null counts as left out. The bootstrap paths are also served without \`/v1\`.`,
  base: "/v1",
  pathOf: (method, url) =>
    url === "/v1/users/password" && method !== "PUT"
      ? null
      : url.replace(/^(\/v1)?\/boot?strap/, "/v1/bootstrap"),
  error: ErrorBody,
  named: {
    Action: ActionView,
    Database: BdbView,
    DatabaseWish: BdbBody,
    Bootstrap: BootstrapView,
    BootstrapRequest: BootstrapBody,
    Cluster: ClusterView,
    License: LicenseView,
    Node: NodeView,
    NodeStatus: NodeStatusView,
    Policy: PolicyView,
    RecoveryPlan: RecoveryOutline,
    Role: RoleView,
    User: UserView,
  },
  pathParams: { uid: "Its number, as the list has it.", action: "`remove`; there is no other." },
  chapters: {
    Bootstrap: {
      about: "How the asked host gets into a cluster.",
      operations: {
        "GET /bootstrap": [
          "getBootstrap",
          "How far the bootstrap is, and what this host has",
          {
            about:
              "With `wait`, such as `30s`, it answers once the state is another than `state`, or than it is now.",
          },
        ],
        "POST /bootstrap/create_cluster": [
          "createCluster",
          "Create a cluster",
          started(
            "Needs `cluster.name`, and `credentials.username` and `credentials.password` of its first administrator.",
          ),
        ],
        "POST /bootstrap/join_cluster": [
          "joinCluster",
          "Join a cluster",
          started(
            "Needs a join token in `credentials.token`, or addresses in `cluster.nodes` and an administrator's `credentials`.",
          ),
        ],
        "POST /bootstrap/recover_cluster": [
          "recoverCluster",
          "Recover a cluster that has lost its majority",
          started("Takes the best copy that is left, or the backup `recovery_filename`."),
        ],
        "POST /bootstrap/validate/create_cluster": [
          "validateCreate",
          "Rehearse creating a cluster",
          VALIDATED,
        ],
        "POST /bootstrap/validate/join_cluster": ["validateJoin", "Rehearse a join", VALIDATED],
        "POST /bootstrap/validate/recover_cluster": [
          "validateRecover",
          "Rehearse a recovery, and see what it would lose",
          returns(RecoveryOutline, { responses: WOULD_FAIL }),
        ],
      },
    },
    Nodes: {
      about: "The hosts of the cluster.",
      operations: {
        "GET /nodes": ["listNodes", "List nodes"],
        "GET /nodes/:uid": ["getNode", "One node"],
        "PUT /nodes/:uid": [
          "changeNode",
          "Change a node",
          { about: "`rack_id` is set once; `addr` changes while the node is down." },
        ],
        "GET /nodes/status": ["listNodeStatuses", "The status of all nodes, by uid"],
        "GET /nodes/:uid/status": ["getNodeStatus", "The status of one node"],
        "GET /nodes/check": ["checkNodes", "Check all nodes"],
        "GET /nodes/check/:uid": ["checkNode", "Check one node"],
        "GET /nodes/:uid/actions": ["listNodeActions", "Actions under way for a node, which is always none"],
        "POST /nodes/:uid/actions/:action": [
          "actOnNode",
          "Remove a node for good",
          { about: "Refused while it has instances, or takes the writes of a database." },
        ],
        "GET /local/node/master_healthcheck": ["checkLeader", "Whether the asked node knows a leader"],
      },
    },
    Cluster: {
      about: "Settings of the whole cluster.",
      operations: {
        "GET /cluster": ["getCluster", "The cluster"],
        "PUT /cluster": ["changeCluster", "Change the settings that are passed", { about: DRY }],
        "GET /cluster/check": ["checkCluster", "Whether every node is active and a leader is known"],
        "GET /cluster/policy": ["getPolicy", "The policy"],
        "PUT /cluster/policy": ["changePolicy", "Change the parts of the policy that are passed"],
        "PUT /cluster/policy/restore_default": ["restorePolicy", "Reset the policy, but for `rack_aware`"],
        "GET /license": ["getLicense", "The license text; 404 without one"],
        "PUT /license": [
          "setLicense",
          "Keep a license text",
          {
            responses: {
              200: {
                means: "The license; no body after an empty text, which removes it.",
                body: LicenseView,
              },
            },
          },
        ],
        "GET /jsonschema": [
          "getJsonSchema",
          "The JSON Schema of one object, or of all by name",
          returns(AnyObject),
        ],
      },
    },
    Users: {
      about: "Who may log in, at every API. `email` is the login name, and need not be an address.",
      operations: {
        "GET /users": ["listUsers", "List users"],
        "POST /users": [
          "createUser",
          "Create a user whose `role` is `admin`, `operator` or, by default, `viewer`",
        ],
        "GET /users/:uid": ["getUser", "One user, by uid or login name"],
        "PUT /users/:uid": ["changeUser", "Change what is passed of a user"],
        "DELETE /users/:uid": ["deleteUser", "Delete a user", EMPTY],
        "PUT /users/password": [
          "changePassword",
          "Replace the password of `username`, or the caller's",
          EMPTY,
        ],
        "GET /roles": ["listRoles", "List roles"],
        "GET /roles/:uid": ["getRole", "One role"],
      },
    },
    Databases: {
      about:
        "Replica sets of Redis. A change is answered at once; `action_uid` names the action that carries it out.",
      operations: {
        "GET /bdbs": ["listDatabases", "List databases", FIELDS],
        "POST /bdbs": [
          "createDatabase",
          "Create a database",
          {
            about: `Needs \`name\` and \`memory_size\`, in bytes of all copies. Without \`authentication_redis_pass\` it asks for no login. It serves once its \`status\` is \`active\`. ${DRY}`,
          },
        ],
        "POST /bdbs/dry-run": ["validateDatabase", "Check a new database without creating it"],
        "GET /bdbs/:uid": ["getDatabase", "One database", FIELDS],
        "PUT /bdbs/:uid": ["changeDatabase", "Change what is passed of a database", { about: DRY }],
        "DELETE /bdbs/:uid": ["deleteDatabase", "Back a database up and delete it"],
        "GET /bdbs/:uid/availability": ["checkDatabase", "200 while it takes writes, else 503"],
        "GET /local/bdbs/:uid/endpoint/availability": [
          "checkEndpoint",
          "200 while it takes writes through the asked node, else 503",
        ],
        "GET /bdbs/stats": ["listStats", "Statistics of all databases", METRICS],
        "GET /bdbs/stats/:uid": ["getStats", "Statistics of one database", METRICS],
        "GET /bdbs/stats/last": ["listLastStats", "The newest statistics of all databases, by uid", METRICS],
        "GET /bdbs/stats/last/:uid": ["getLastStats", "The newest statistics of one database", METRICS],
        "GET /actions/:uid": ["getAction", "One action"],
        "GET /actions/bdb/:uid": ["listDatabaseActions", "The actions of one database"],
        "GET /modules": ["listModules", "List modules, of which there are none"],
      },
    },
  },
};
