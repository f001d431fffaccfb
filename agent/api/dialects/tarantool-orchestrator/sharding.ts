import { Type } from "typebox";

import { each, Flag, Integer, object, partial, Text } from "#agent/api/openapi/operation.ts";
import type { Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { ShardingStatusResponse, ZoneWeights } from "#shared/contract/tarantool-orchestrator.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { weightOf } from "#shared/registry/queries/sharding.ts";
import { reportingNodes, shardingStatus } from "#shared/databases/sharding/status-view.ts";
import { vshardConfig } from "#shared/databases/sharding/vshard-config.ts";
import { RebalancerOptions, rebalancerOptionsIn } from "#shared/model/sharding.ts";

import { READ_SHARDING, READ_SHARDING_STATUS, WRITE, defineRoutes } from "./route-access.ts";
import { ShardingBody, ShardingQuery } from "./body-schemas.ts";
import { DONE, ok, nodeViewerFor } from "./response-views.ts";
import { requireVersion } from "./config-versions.ts";
import { queryNodeHealth } from "./database-node-health.ts";
import { byUuid, enveloped, NO_DATA, withLogins } from "./operation-docs.ts";
import { stagedConfiguration } from "#shared/registry/queries/staged-configuration.ts";

const SHARDING: Target = { topic: "shardings", id: "" };

const Shard = object({
  weight: Type.Number(),
  replicas: byUuid(object(each("uri name", Text), { master: Flag, zone: Text })),
});
export const ShardingView = partial({
  bucket_count: Integer,
  ...RebalancerOptions.properties,
  weights: ZoneWeights,
  zone: Text,
  sharding: byUuid(Shard),
});

/** Orchestrator API reference, "Configuring sharding". The response is a vshard configuration. */
export const shardingRoutes = defineRoutes("Configuration", (route, { commands, queries }) => {
  route("POST /api/v1/sharding/cfg", WRITE, { body: ShardingBody })
    .describe("setSharding", "Enable sharding, or change its settings", NO_DATA)
    .about(
      "Omitted fields keep their values. To change `bucket_count`, first delete the data on all storage nodes, then send this request with `force`.",
    )
    .handle(async (request) => {
      const { bucket_count, force, application, sharding = {}, ...rest } = request.body ?? {};
      const rebalancer = rebalancerOptionsIn(rest);
      // A configuration that is sent back as it was read changes no weight.
      const weights = Object.entries(sharding).flatMap(([uuid, { weight }]) =>
        weight === undefined || weight === weightOf(queries.registry.replicaSets.get(uuid) ?? {})
          ? []
          : { uuid, weight },
      );
      const requested = {
        ...(bucket_count !== undefined && { bucket_count }),
        ...(force !== undefined && { force }),
        ...(application !== undefined && { application }),
        ...(Object.keys(rebalancer).length > 0 && { rebalancer }),
        ...(weights.length > 0 && { weights }),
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
      return ok(vshardConfig(registry, config, { role, uuid, open: nodeViewerFor(request, queries) }));
    });

  route("GET /api/v1/sharding/status", READ_SHARDING_STATUS)
    .describe(
      "getShardingStatus",
      "Get the buckets of each shard and vshard's alerts",
      enveloped(ShardingStatusResponse),
    )
    .about("`sharding` is null while no applied topology version enables sharding.")
    .handle(async () => {
      const { statusOf } = await queryNodeHealth(queries, reportingNodes(queries.registry));
      return ok({ sharding: shardingStatus(queries.registry, statusOf) });
    });
});
