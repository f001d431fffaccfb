import { Type, type Static } from "typebox";

import type { Queries, Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { ClusterPolicy, POLICY_DEFAULT } from "#shared/registry/records/cluster.ts";

import { clusterOf } from "./cluster.ts";
import { READ_SETTINGS, WRITE, defineRoutes } from "./route-access.ts";

export const PolicyView = Type.Object({ rack_aware: Type.Boolean(), ...ClusterPolicy.properties });
const PolicyBody = Type.Partial(PolicyView);

/** The record that If-Match is checked against. */
export const CLUSTER: Target = { topic: "cluster", id: "" };

/** Cluster policy routes. Only rack awareness has an effect; other settings are just stored and returned. */
export const policyRoutes = defineRoutes("Cluster", (route, { commands, queries }) => {
  route("GET /v1/cluster/policy", READ_SETTINGS, { response: { 200: PolicyView } })
    .describe("getPolicy", "Get the cluster policy")
    .handle(async () => toPolicy(queries));

  route("PUT /v1/cluster/policy", WRITE, { body: PolicyBody, response: { 200: PolicyView } })
    .describe("changePolicy", "Change the specified fields of the cluster policy")
    .handle(async (request) => {
      await commands.submit(toCommand(request.body), writeContext(request, CLUSTER));
      return toPolicy(queries);
    });

  route("PUT /v1/cluster/policy/restore_default", WRITE, { response: { 200: PolicyView } })
    .describe("restorePolicy", "Reset the cluster policy, except `rack_aware`")
    .handle(async (request) => {
      await commands.submit(toCommand(POLICY_DEFAULT), writeContext(request, CLUSTER));
      return toPolicy(queries);
    });
});

/** Drops unknown fields so that they never reach the registry. */
function toCommand({ rack_aware, ...others }: Static<typeof PolicyBody>) {
  const known = Object.keys(ClusterPolicy.properties);
  const policy = Object.fromEntries(Object.entries(others).filter(([name]) => known.includes(name)));
  return { type: "cluster.configure", policy, ...(rack_aware === undefined ? {} : { rack_aware }) } as const;
}

function toPolicy(queries: Queries): Static<typeof PolicyView> {
  const { rackAware, policy } = clusterOf(queries);
  return { rack_aware: rackAware, ...policy };
}
