import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import type { ResponseCache } from "#agent/api/http/response-cache.ts";
import type { Jobs, Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { offsetInSubnet, subnetOf } from "#shared/lib/ipv4.ts";
import type { Command } from "#shared/registry/commands.ts";
import { groupByUuid } from "#shared/registry/queries/groups.ts";
import { networksByName } from "#shared/registry/queries/networks.ts";
import type { Network } from "#shared/registry/records/network.ts";

import { queryFlag } from "./query-params.ts";
import { READ_NETWORKS, WRITE } from "./route-access.ts";
import { requireName, findGroup, findNetwork } from "./name-lookup.ts";
import { allNetworks, toNetwork } from "./network-view.ts";
import { parseOpcodeParams, type OpcodeParams } from "./opcode-params.ts";
import { serve } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { registerTagWrites } from "./tags.ts";

interface Deps {
  readonly queries: Queries;
  readonly jobs: Jobs;
  readonly responses: ResponseCache;
}

/** Routes for networks, their address pools and their connections to node groups. */
export const networkRoutes: FastifyPluginAsync<Deps> = async (app, { queries, jobs, responses }) => {
  const url = "/2/networks/:network";
  const find = (request: FastifyRequest): Network | undefined => findNetwork(queries, nameIn(request));
  const existing = (request: FastifyRequest): Network => {
    const found = find(request);
    if (found === undefined) throw new AppError("not_found", { what: `the network ${nameIn(request)}` });
    return found;
  };
  /** Falls back to the given name for an unknown network, so that the job's error names it. */
  const idOf = (request: FastifyRequest): string => find(request)?.uuid ?? nameIn(request);

  serve(app, { method: "GET", url: "/2/networks", config: READ_NETWORKS }, (request) => {
    if (queryFlag(request, "bulk")) return responses.text("networks", () => allNetworks(queries));
    return networksByName(queries.registry).map(({ name }) => ({ name, uri: `/2/networks/${name}` }));
  });
  serve(app, { method: "GET", url, config: READ_NETWORKS }, (request) =>
    toNetwork(queries, existing(request)),
  );
  serve(
    app,
    { method: "GET", url: `${url}/tags`, config: READ_NETWORKS },
    (request) => existing(request).tags,
  );
  registerTagWrites(app, jobs, `${url}/tags`, (request) => ({
    kind: "network",
    of: "network",
    name: nameIn(request),
    id: idOf(request),
  }));

  serve(app, { method: "POST", url: "/2/networks", config: WRITE }, (request) => {
    const name = "OP_NETWORK_ADD";
    const params = parseOpcodeParams(name, request.body, {});
    const subnet = String(params["network"]);
    const hosts = params["conflicts_check"] === false ? [] : hostsIn(queries, subnet);
    const { reserve = [], ...details } = parseNetworkSettings(params);
    const command = {
      type: "network.create" as const,
      uuid: crypto.randomUUID(),
      name: requireName("network", params["network_name"]),
      subnet,
      ...details,
      reserve: [...reserve, ...hosts.map(({ addr }) => addr)],
      tags: (params["tags"] ?? []) as string[],
    } satisfies Command;
    const log = hosts.map((host) => ` - INFO: Reserved IP address of node '${host.name}' (${host.addr})`);
    return submit(jobs, request, { name, params, commands: [command], result: null, log });
  });

  serve(app, { method: "DELETE", url, config: WRITE }, (request) => {
    const params = { network_name: nameIn(request) };
    const groups = (find(request)?.links ?? []).map(
      ({ group }) => groupByUuid(queries.registry, group)?.name,
    );
    const connected = `Network '${nameIn(request)}' is connected to the following node groups`;
    const commands = [{ type: "network.delete", uuid: idOf(request) } as const];
    const log = groups.length === 0 ? [] : [` - WARNING: ${connected}: ${groups.join(", ")}`];
    return submit(jobs, request, { name: "OP_NETWORK_REMOVE", params, commands, result: null, log });
  });

  serve(app, { method: "PUT", url: `${url}/rename`, config: WRITE }, (request) => {
    const name = "OP_NETWORK_RENAME";
    const params = parseOpcodeParams(name, request.body, { network_name: nameIn(request) });
    const newName = requireName("network", params["new_name"]);
    const commands = [{ type: "network.update", uuid: idOf(request), name: newName } as const];
    return submit(jobs, request, { name, params, commands, result: newName });
  });

  serve(app, { method: "PUT", url: `${url}/modify`, config: WRITE }, (request) => {
    const name = "OP_NETWORK_SET_PARAMS";
    const params = parseOpcodeParams(name, request.body, { network_name: nameIn(request) });
    const release = params["remove_reserved_ips"] as string[] | undefined;
    const command = {
      type: "network.update",
      uuid: idOf(request),
      ...parseNetworkSettings(params),
      ...(release === undefined ? {} : { release }),
    } as const;
    return submit(jobs, request, { name, params, commands: [command], result: null });
  });

  serve(app, { method: "PUT", url: `${url}/connect`, config: WRITE }, (request) => {
    const name = "OP_NETWORK_CONNECT";
    const params = parseOpcodeParams(name, request.body, { network_name: nameIn(request) });
    const command = {
      type: "network.connect",
      uuid: idOf(request),
      group: groupIn(queries, params),
      mode: params["network_mode"] as "bridged",
      link: String(params["network_link"]),
      vlan: (params["network_vlan"] ?? "") as string,
    } as const;
    return submit(jobs, request, { name, params, commands: [command], result: null });
  });

  serve(app, { method: "PUT", url: `${url}/disconnect`, config: WRITE }, (request) => {
    const name = "OP_NETWORK_DISCONNECT";
    const params = parseOpcodeParams(name, request.body, { network_name: nameIn(request) });
    const group = groupIn(queries, params);
    const commands = [{ type: "network.disconnect", uuid: idOf(request), group } as const];
    return submit(jobs, request, { name, params, commands, result: null });
  });
};

function nameIn({ params }: FastifyRequest): string {
  return (params as { readonly network: string }).network;
}

function groupIn(queries: Queries, params: OpcodeParams): string {
  const group = String(params["group_name"]);
  return findGroup(queries, group)?.uuid ?? group;
}

/** Returns the nodes with an address in the subnet; instances must not get those addresses. */
function hostsIn({ registry }: Queries, subnet: string) {
  const range = subnetOf(subnet);
  const members = [...registry.members.values()];
  return members.filter(({ addr }) => range !== null && offsetInSubnet(range, addr) !== null);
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
