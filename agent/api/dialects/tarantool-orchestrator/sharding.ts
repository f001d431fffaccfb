import { Type } from "typebox";

import { each, Flag, Integer, object, partial, Text } from "#agent/api/openapi/operation.ts";
import type { Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { ZoneWeights } from "#shared/contract/tarantool-orchestrator.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { stagedConfiguration } from "#shared/registry/queries/database-config.ts";
import { shardingConfig } from "#shared/registry/queries/sharding.ts";
import type { DecryptedNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { nodeLocationsOf } from "#shared/databases/ha/replica-set-members.ts";

import { READ_SHARDING, WRITE, defineRoutes } from "./route-access.ts";
import { ShardingBody, ShardingQuery } from "./body-schemas.ts";
import { DONE, ok, nodeViewerFor } from "./response-views.ts";
import { requireVersion } from "./config-versions.ts";
import { byUuid, NO_DATA, withLogins } from "./operation-docs.ts";

const SHARDING: Target = { topic: "shardings", id: "" };

const Shard = object({
  weight: Type.Number(),
  replicas: byUuid(object(each("uri name", Text), { master: Flag, zone: Text })),
});
export const ShardingView = partial({
  bucket_count: Integer,
  weights: ZoneWeights,
  zone: Text,
  sharding: byUuid(Shard),
});

/** Orchestrator API reference, "Configuring sharding". The response is a vshard configuration. */
export const shardingRoutes = defineRoutes("Configuration", (route, { commands, queries }) => {
  route("POST /api/v1/sharding/cfg", WRITE, { body: ShardingBody })
    .describe("setSharding", "Shard data across all replica sets", NO_DATA)
    .about(
      "To change `bucket_count`, first delete the data on all storage nodes, then send this request with `force`.",
    )
    .handle(async (request) => {
      const { bucket_count, force } = request.body ?? {};
      const requested = {
        ...(bucket_count !== undefined && { bucket_count }),
        ...(force !== undefined && { force }),
      };
      await commands.submit({ type: "sharding.set", ...requested }, writeContext(request, SHARDING));
      return DONE;
    });

  route("GET /api/v1/sharding/cfg", READ_SHARDING, { querystring: ShardingQuery })
    .describe(
      "getSharding",
      "Get the vshard configuration, which is empty if sharding is off",
      withLogins(ShardingView),
    )
    .about(
      "With `role`, returns the configuration for that kind of node; for a router, also pass the router's `uuid`. `version` selects a topology version (default: the staged topology, including unapplied changes).",
    )
    .handle(async (request) => {
      const { role, uuid, version } = request.query;
      const { registry } = queries;
      const config = version === undefined ? stagedConfiguration(registry) : requireVersion(queries, version);
      if (role === "router" && uuid === undefined) {
        throw new AppError("bad_request", {
          field: "uuid",
          rule: "is required for a router, because the configuration includes the router's zone",
        });
      }
      if (uuid !== undefined && !config.nodes.some((node) => node.uuid === uuid)) {
        throw new AppError("node_not_registered", { node: uuid });
      }
      const nodes = config.nodes.map(nodeViewerFor(request, queries));
      const locations = nodeLocationsOf(registry);
      const isUnsharded = (set: ReplicaSet): boolean =>
        set.nodes.some(({ uuid: node }) => !ENGINES[locations.get(node)?.engine ?? "tarantool"].shards);
      const replicaSets = config.replicaSets.filter((set) => !isUnsharded(set));
      requireUriSafeLogins(nodes, replicaSets);
      const sharded = { ...config, nodes, replicaSets };
      return ok(shardingConfig(sharded, { role: role ?? null, uuid: uuid ?? null }));
    });
});

/** A `login:password` that vshard can parse in a URI, where it supports no escaping. */
const LOGIN = /^[\w!$&'()*+,\-.;=~]+(?::[\w!$&'()*+,\-.;=~]*)?$/;

/** Throws `cfg_error` if a login would make vshard reject the configuration or connect to the wrong address. */
function requireUriSafeLogins(nodes: readonly DecryptedNode[], sets: readonly ReplicaSet[]): void {
  const used = new Set(sets.flatMap((set) => set.nodes.map(({ uuid }) => uuid)));
  const wrong = nodes.find(({ uuid, user = "" }) => used.has(uuid) && user !== "" && !LOGIN.test(user));
  if (wrong === undefined) return;
  throw new AppError("cfg_error", {
    where: `the user of the node ${wrong.uuid}`,
    reason: "may consist of letters, digits and !$&'()*+,-.;=_~ only, because vshard reads it in a URI",
  });
}
