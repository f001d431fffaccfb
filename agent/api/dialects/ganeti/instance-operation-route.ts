import type { FastifyInstance, FastifyRequest } from "fastify";

import type { Jobs, Queries } from "#agent/api/ports.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { WRITE } from "./route-access.ts";
import { findInstance, instanceNameIn, instanceNotFound } from "./instances.ts";
import type { OpcodeName } from "./opcodes.ts";
import { parseOpcodeParams, type OpcodeParams } from "./opcode-params.ts";
import { serve } from "./register-route.ts";
import { submit, type OpcodeWork } from "./submit-job.ts";

/** Job steps of an instance operation. `result` is the job's result, null by default. */
export type InstanceOperation = Partial<InstancePlan> & Pick<OpcodeWork, "result">;

interface Route {
  readonly method: "PUT" | "POST";
  readonly path: string;
  readonly opcode: OpcodeName;
  /** Returns the opcode parameters taken from the URL. */
  readonly fixed?: (request: FastifyRequest) => OpcodeParams;
  readonly order: (instance: Instance, params: OpcodeParams, request: FastifyRequest) => InstanceOperation;
}

/** Returns a registrar of instance operation routes. Errors of a well-formed request are reported in its job. */
export function operationRegistrar(
  app: FastifyInstance,
  { queries, jobs }: { readonly queries: Queries; readonly jobs: Jobs },
): (route: Route) => void {
  return ({ method, path, opcode: name, fixed, order }) =>
    serve(app, { method, url: `/2/instances/:instance/${path}`, config: WRITE }, (request) => {
      const instanceName = instanceNameIn(request);
      const given = { instance_name: instanceName, ...fixed?.(request) };
      const params = parseOpcodeParams(name, request.body, given);
      const instance = findInstance(queries, request);
      if (instance === undefined)
        return submit(jobs, request, { name, params, steps: [instanceNotFound(instanceName)] });
      return submit(jobs, request, { name, params, result: null, ...order(instance, params, request) });
    });
}

export function wrongAdminState({ name, wanted: desired }: Instance, what: string) {
  return {
    do: "fail",
    error: { kind: "instance_marked", facts: { instance: name, wanted: desired, what } },
  } as const;
}
