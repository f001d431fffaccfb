import { AppError } from "#shared/errors/app-error.ts";

import { isUnchanged } from "./unchanged-values.ts";
import { badRequest } from "./errors.ts";
import { WRITE, OPERATE, READ_TAGS } from "./route-access.ts";
import { toInfo } from "./cluster-info.ts";
import { GANETI_ONLY_CLUSTER_PARAMS } from "./opcodes.ts";
import { parseOpcodeParams, type OpcodeParams } from "./opcode-param-validation.ts";
import { mergeIpolicy, mergeNdparams } from "./merge-ipolicy-ndparams.ts";
import { defineRoutes, opcodeRoutes } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { opcodeJob } from "./operation-docs.ts";
import { registerTagRoutes } from "./tags.ts";

const CHECK_TIMEOUT_MS = 60_000;

export const clusterRoutes = defineRoutes("Cluster", (route, { queries, jobs }) => {
  const opcodeRoute = opcodeRoutes(route, jobs);
  // The registry replicates automatically, so redistributing only verifies each host's replica.
  opcodeRoute("PUT /2/redistribute-config", OPERATE, "OP_CLUSTER_REDIST_CONF")
    .describe("checkCopies", "Have every node check its copy of the registry (the cluster's state)")
    .handle(() => {
      const { registry, agent, membership } = queries;
      const reachable = [...registry.members.values()].filter(
        ({ peer, status }) => status === "active" && (peer === agent.peer || membership.isAlive(peer)),
      );
      const tasks = reachable.map(({ peer }) => ({ peer, params: {} }));
      const step = { do: "hosts" as const, work: "registry.check", timeout_ms: CHECK_TIMEOUT_MS, tasks };
      return { steps: [step], result: null };
    });

  route("PUT /2/modify", WRITE)
    .describe("changeCluster", "Change cluster settings", opcodeJob("OP_CLUSTER_SET_PARAMS"))
    .handle((request) => {
      const name = "OP_CLUSTER_SET_PARAMS";
      if (Object.hasOwn(request.body ?? {}, "compression_tools")) {
        const text = "The parameter compression_tools cannot be set via RAPI";
        throw new AppError("forbidden", { needs: "set compression_tools" }, text);
      }
      const params = parseOpcodeParams(name, request.body, {});
      const current = toInfo(queries) as OpcodeParams;
      const unsupported = GANETI_ONLY_CLUSTER_PARAMS.find(
        (key) => params[key] !== undefined && !isUnchanged(params[key], current[key]),
      );
      if (unsupported !== undefined)
        throw badRequest(
          unsupported,
          `'${unsupported}' is not supported; only candidate_pool_size, ipolicy and ndparams can be set`,
        );
      const { cluster } = queries.registry;
      const policy = mergeIpolicy(params, cluster?.instancePolicy);
      const host = mergeNdparams(params, cluster?.hostParameters);
      const size = params["candidate_pool_size"] as number | undefined;
      const command = {
        type: "cluster.configure",
        ...(size === undefined ? {} : { candidate_pool_size: size }),
        ...(policy === undefined ? {} : { instance_policy: policy }),
        ...(host === undefined ? {} : { host_parameters: host }),
      } as const;
      return submit(jobs, request, { name, params, commands: [command], result: null });
    });

  registerTagRoutes(route, jobs, "Cluster", {
    read: READ_TAGS,
    existing: () => queries.registry.cluster,
    idOf: () => "",
  });
});
