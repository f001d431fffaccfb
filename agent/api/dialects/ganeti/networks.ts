import type { FastifyRequest } from "fastify";

import { returns } from "#agent/api/openapi/operation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import {
  connectNetwork,
  createNetwork,
  deleteNetwork,
  disconnectNetwork,
} from "#shared/instances/network-operations.ts";
import { findNetwork, networksByName } from "#shared/registry/queries/networks.ts";
import type { Network } from "#shared/registry/records/network.ts";

import { queryFlag } from "./url-query-params.ts";
import { READ_NETWORKS, WRITE } from "./route-access.ts";
import { requireName } from "./name-lookup.ts";
import { allNetworks, toNetwork, NetworkView } from "./network-view.ts";
import type { OpcodeParams } from "./opcode-param-validation.ts";
import { defineRoutes, opcodeRoutes } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { registerTagRoutes } from "./tags.ts";
import { returnsJob, returnsList } from "./operation-docs.ts";

/** Routes for networks, their address pools and their connections to node groups. */
export const networkRoutes = defineRoutes("Networks", (route, { queries, jobs, responses }) => {
  const opcodeRoute = opcodeRoutes(route, jobs);
  const find = (request: FastifyRequest): Network | undefined => findNetwork(queries, nameIn(request));
  const existing = (request: FastifyRequest): Network => {
    const found = find(request);
    if (found === undefined) throw new AppError("not_found", { what: `the network ${nameIn(request)}` });
    return found;
  };
  /** Falls back to the given name for an unknown network, so that the job's error names it. */
  const idOf = (request: FastifyRequest): string => find(request)?.uuid ?? nameIn(request);

  route("GET /2/networks", READ_NETWORKS)
    .describe("listNetworks", "List networks", returnsList(NetworkView))
    .handle((request) => {
      if (queryFlag(request, "bulk")) return responses.text("networks", () => allNetworks(queries));
      return networksByName(queries.registry).map(({ name }) => ({ name, uri: `/2/networks/${name}` }));
    });
  route("GET /2/networks/:network", READ_NETWORKS)
    .describe("getNetwork", "Get a network", returns(NetworkView))
    .handle((request) => toNetwork(queries, existing(request)));

  registerTagRoutes(route, jobs, "Network", { read: READ_NETWORKS, existing, nameIn, idOf });

  opcodeRoute("POST /2/networks", WRITE, "OP_NETWORK_ADD")
    .describe("createNetwork", "Create a network")
    .handle((params) => {
      const network = {
        uuid: crypto.randomUUID(),
        name: requireName("network", params["network_name"]),
        subnet: String(params["network"]),
        ...parseNetworkSettings(params),
        tags: (params["tags"] ?? []) as string[],
      };
      return createNetwork(queries, network, { reservesHosts: params["conflicts_check"] !== false });
    });

  route("DELETE /2/networks/:network", WRITE)
    .describe("deleteNetwork", "Delete a network that is not connected", returnsJob())
    .handle((request) => {
      const work = deleteNetwork(queries, nameIn(request));
      return submit(jobs, request, { name: "OP_NETWORK_REMOVE", params: nameParam(request), ...work });
    });

  opcodeRoute("PUT /2/networks/:network/rename", WRITE, "OP_NETWORK_RENAME", nameParam)
    .describe("renameNetwork", "Rename a network")
    .handle((params, request) => {
      const newName = requireName("network", params["new_name"]);
      const commands = [{ type: "network.update", uuid: idOf(request), name: newName } as const];
      return { commands, result: newName };
    });

  opcodeRoute("PUT /2/networks/:network/modify", WRITE, "OP_NETWORK_SET_PARAMS", nameParam)
    .describe("changeNetwork", "Change a network; `none` clears a value", { omit: ["network_name"] })
    .handle((params, request) => {
      const release = params["remove_reserved_ips"] as string[] | undefined;
      const command = {
        type: "network.update",
        uuid: idOf(request),
        ...parseNetworkSettings(params),
        ...(release === undefined ? {} : { release }),
      } as const;
      return { commands: [command], result: null };
    });

  opcodeRoute("PUT /2/networks/:network/connect", WRITE, "OP_NETWORK_CONNECT", nameParam)
    .describe("connectNetwork", "Connect a node group to a network")
    .handle((params, request) =>
      connectNetwork(queries, nameIn(request), String(params["group_name"]), {
        mode: params["network_mode"] as "bridged",
        link: String(params["network_link"]),
        vlan: (params["network_vlan"] ?? "") as string,
      }),
    );

  opcodeRoute("PUT /2/networks/:network/disconnect", WRITE, "OP_NETWORK_DISCONNECT", nameParam)
    .describe("disconnectNetwork", "Disconnect a node group from a network")
    .handle((params, request) => disconnectNetwork(queries, nameIn(request), String(params["group_name"])));
});

function nameParam(request: FastifyRequest): OpcodeParams {
  return { network_name: nameIn(request) };
}

function nameIn({ params }: FastifyRequest): string {
  return (params as { readonly network: string }).network;
}

function parseNetworkSettings(params: OpcodeParams) {
  const requested = (key: string): string | null | undefined => {
    const value = params[key] as string | undefined;
    return value === "none" ? null : value;
  };
  const fields = {
    gateway: requested("gateway"),
    subnet6: requested("network6"),
    gateway6: requested("gateway6"),
    mac_prefix: requested("mac_prefix")?.toLowerCase() ?? requested("mac_prefix"),
    reserve: params["add_reserved_ips"] as string[] | undefined,
  };
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as {
    readonly [K in keyof typeof fields]?: Exclude<(typeof fields)[K], undefined>;
  };
}
