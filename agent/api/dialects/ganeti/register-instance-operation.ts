import type { FastifyRequest, FastifyContextConfig } from "fastify";

import { type Endpoint, mapHandler } from "#agent/api/http/declare-route.ts";
import type { Jobs, Queries } from "#agent/api/ports.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { findInstance, instanceNameIn, instanceNotFound } from "./instances.ts";
import type { OpcodeName } from "./opcodes.ts";
import type { OpcodeParams } from "./opcode-param-validation.ts";
import { type GanetiRoute, opcodeRoutes, type UrlParams } from "./register-route.ts";
import type { OpcodeWork } from "./submit-job.ts";

/** Job steps of an instance operation. `result` is the job's result, null by default. */
export type InstanceOperation = Partial<InstancePlan> & Pick<OpcodeWork, "result">;

type Handler = (instance: Instance, params: OpcodeParams, request: FastifyRequest) => InstanceOperation;

/** Declares routes that submit a job on the instance in the path. An unknown instance is reported in the job. */
export function instanceOpcodeRoutes(route: GanetiRoute, queries: Queries, jobs: Jobs) {
  const opcodeRoute = opcodeRoutes(route, jobs);
  return (endpoint: Endpoint, config: FastifyContextConfig, name: OpcodeName, urlParams?: UrlParams) => {
    const withName: UrlParams = (request) => ({
      instance_name: instanceNameIn(request),
      ...urlParams?.(request),
    });
    return mapHandler(opcodeRoute(endpoint, config, name, withName), (plan: Handler) => (params, request) => {
      const instance = findInstance(queries, request);
      if (instance === undefined) return { steps: [instanceNotFound(instanceNameIn(request))] };
      return { result: null, ...plan(instance, params, request) };
    });
  };
}

export function wrongAdminState({ name, wanted: desired }: Instance, what: string) {
  return {
    do: "fail",
    error: { kind: "instance_marked", facts: { instance: name, wanted: desired, what } },
  } as const;
}
