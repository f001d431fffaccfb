import { ActionView } from "#agent/api/dialects/redis-enterprise/database-action-view.ts";
import { BdbView } from "#agent/api/dialects/redis-enterprise/database-response-schemas.ts";
import { BdbBody } from "#agent/api/dialects/redis-enterprise/database-spec.ts";
import { BootstrapView } from "#agent/api/dialects/redis-enterprise/bootstrap.ts";
import { ClusterView } from "#agent/api/dialects/redis-enterprise/cluster.ts";
import { ErrorBody } from "#agent/api/dialects/redis-enterprise/errors.ts";
import { LicenseView } from "#agent/api/dialects/redis-enterprise/license.ts";
import { NodeStatusView } from "#agent/api/dialects/redis-enterprise/node-status.ts";
import { NodeView } from "#agent/api/dialects/redis-enterprise/nodes.ts";
import { PolicyView } from "#agent/api/dialects/redis-enterprise/cluster-policy.ts";
import { RoleView } from "#agent/api/dialects/redis-enterprise/user-roles.ts";
import { BootstrapBody } from "#agent/api/dialects/redis-enterprise/bootstrap-schemas.ts";
import { UserView } from "#agent/api/dialects/redis-enterprise/users.ts";
import type { ApiDescription } from "#agent/api/openapi/api-description-types.ts";
import { RecoveryOutline } from "#shared/contract/bootstrap.ts";

export const REDIS: ApiDescription = {
  title: "muster's Redis Enterprise API",
  about: `Creates, joins and recovers a cluster, and manages its nodes, users and Redis databases, for clients of Redis Enterprise. In this API, a node is a host.

A well-formed request that cannot be carried out is rejected with 406. In a request body, null is treated as omitted. The bootstrap paths are also served without \`/v1\`.`,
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
  pathParams: {
    uid: "Numeric ID of the object, as returned when listing.",
    action: "Only `remove` is supported.",
  },
  chapters: {
    Bootstrap: "Create, join or recover a cluster on this host.",
    Nodes: "The hosts of the cluster.",
    Cluster: "Settings of the whole cluster.",
    Users: "User accounts, valid for every API. `email` is the user name and need not be an email address.",
    Databases:
      "Redis replica sets. A change request returns immediately; `action_uid` identifies the action that carries it out.",
  },
};
