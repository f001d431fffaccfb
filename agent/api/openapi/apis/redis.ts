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
    Bootstrap: "How the asked host gets into a cluster.",
    Nodes: "The hosts of the cluster.",
    Cluster: "Settings of the whole cluster.",
    Users: "Who may log in, at every API. `email` is the login name, and need not be an address.",
    Databases:
      "Replica sets of Redis. A change is answered at once; `action_uid` names the action that carries it out.",
  },
};
