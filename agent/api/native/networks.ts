import { randomUUID } from "node:crypto";

import type { FastifyContextConfig } from "fastify";

import {
  connectNetwork,
  createNetwork,
  deleteNetwork,
  disconnectNetwork,
} from "#shared/instances/network-operations.ts";
import { groupByUuid } from "#shared/registry/queries/host-groups.ts";
import { instancesIn, networksByName, subnetIn, takenOffsets } from "#shared/registry/queries/networks.ts";

import { JOB_NOTE } from "./jobs.ts";
import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";

const READ_NETWORKS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["networks", "groups", "instances"] },
};
const NETWORK_PATH = { pathParams: { network: "Name or UUID of a network." } };
const LINK_PATH = { pathParams: { ...NETWORK_PATH.pathParams, group: "Name or UUID of a host group." } };

/** Routes for the networks that instances get addresses from. A change is a job, which fails for an unknown name. */
export const networkRoutes = defineRoutes("Networks", (route, { queries, jobs }) => {
  route("GET /networks", READ_NETWORKS)
    .describe("listNetworks", "List networks")
    .handle(async () => {
      const { registry } = queries;
      const networks = networksByName(registry).map((network) => ({
        ...network,
        free_count: subnetIn(network).size - takenOffsets(registry, network).size,
        links: network.links.map((one) => ({
          ...one,
          group: groupByUuid(registry, one.group)?.name ?? one.group,
        })),
        instances: instancesIn(registry, network.uuid).map(({ name }) => name),
        tags: [...network.tags],
      }));
      return { networks };
    });

  route("POST /networks", WRITE)
    .describe("createNetwork", "Create a network")
    .about(`The addresses of the cluster's hosts are reserved. ${JOB_NOTE}`)
    .handle((request, reply) => {
      const { name, subnet, ...details } = request.body;
      return submitJob(jobs, request, reply, {
        name: "OP_NETWORK_ADD",
        params: { network_name: name, network: subnet, ...details },
        ...createNetwork(queries, { uuid: randomUUID(), ...request.body }),
      });
    });

  route("DELETE /networks/:network", WRITE)
    .describe("deleteNetwork", "Delete a network that is connected to no host group", NETWORK_PATH)
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const { network } = request.params;
      return submitJob(jobs, request, reply, {
        name: "OP_NETWORK_REMOVE",
        params: { network_name: network },
        ...deleteNetwork(queries, network),
      });
    });

  route("PUT /networks/:network/groups/:group", WRITE)
    .describe("connectNetwork", "Connect a network to a bridge on the hosts of a host group", LINK_PATH)
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const { network, group } = request.params;
      const [mode, link, vlan] = [
        "bridged",
        request.body.bridge,
        request.body.vlan?.toString() ?? "",
      ] as const;
      const shown = { network_mode: mode, network_link: link, ...(vlan !== "" && { network_vlan: vlan }) };
      return submitJob(jobs, request, reply, {
        name: "OP_NETWORK_CONNECT",
        params: { network_name: network, group_name: group, ...shown },
        ...connectNetwork(queries, network, group, { mode, link, vlan }),
      });
    });

  route("DELETE /networks/:network/groups/:group", WRITE)
    .describe("disconnectNetwork", "Disconnect a network from a host group", LINK_PATH)
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const { network, group } = request.params;
      return submitJob(jobs, request, reply, {
        name: "OP_NETWORK_DISCONNECT",
        params: { network_name: network, group_name: group },
        ...disconnectNetwork(queries, network, group),
      });
    });
});
