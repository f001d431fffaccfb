import type { FastifyRequest } from "fastify";

import { AppError } from "#shared/errors/app-error.ts";
import type { ActionOrder } from "#shared/scaling-groups/action-job-specs.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";

// All actions share one route, so route-level access cannot separate operating a cluster from redefining it. Operators
// may delete and recreate cluster nodes, but not standalone nodes, which may hold the only copy of their data.

export function authorizeClusterOrder(request: FastifyRequest, cluster: ScalingGroup, order: ActionOrder) {
  return authorize(request, isOperational(cluster, order), order);
}

export function authorizeNodeOrder(request: FastifyRequest, node: GroupNode, order: ActionOrder) {
  return authorize(request, node.cluster !== null || keepsDisks(order), order);
}

function authorize({ principal }: FastifyRequest, isForOperators: boolean, order: ActionOrder): ActionOrder {
  if (isForOperators || principal?.role === "admin") return order;
  throw new AppError("forbidden", { needs: "write" });
}

function isOperational({ minSize, maxSize }: ScalingGroup, order: ActionOrder): boolean {
  if (order.what !== "resize") return ["scale", "del_nodes", "check", "recover"].includes(order.what);
  return (order.wish.minSize ?? minSize) === minSize && (order.wish.maxSize ?? maxSize) === maxSize;
}

function keepsDisks(order: ActionOrder): boolean {
  if (order.what === "recover_node") return order.operation === "REBOOT";
  return order.what === "check_node" || (order.what === "operate_node" && order.operation !== "rebuild");
}
