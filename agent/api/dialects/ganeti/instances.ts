import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { described, each, object, returns, Text, Texts } from "#agent/api/openapi/operation.ts";
import { waitForExportReport } from "#agent/api/export-reports.ts";
import type { Queries } from "#agent/api/ports.ts";
import { canSeeSecrets } from "#agent/api/http/caller-context.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { planOnLeader, type InstanceOrder } from "#shared/instances/leader-placement-steps.ts";
import { instanceView } from "#shared/instances/status-views.ts";
import { placeNewInstances } from "#shared/instances/operation-plans.ts";
import { isRecord } from "#shared/lib/json.ts";
import { resolveInstance, instancesByName } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { queryFlag } from "./url-query-params.ts";
import { consoleOf } from "./ssh-console-info.ts";
import { badRequest } from "./errors.ts";
import { READ_PRIVILEGED, READ, READ_INSTANCES, WRITE, OPERATE } from "./route-access.ts";
import { availableImages } from "#shared/instances/image-offers.ts";
import { exportNameIn, resolveImportSource } from "./import-source-lookup.ts";
import { InstanceJsonCache } from "./instance-json-cache.ts";
import { toInstanceDetail, toInstanceInfo, InstanceResponse } from "./instance-view.ts";
import { parseInstanceSpec } from "./instance-spec-parser.ts";
import { parseOpcodeParams, wrongType, type OpcodeParams } from "./opcode-param-validation.ts";
import { defineRoutes } from "./register-route.ts";
import { type OrFailure, wrongInput } from "./failing-job-steps.ts";
import { submit } from "./submit-job.ts";
import { registerTagRoutes } from "./tags.ts";
import { bodyOf, flagParam, parametersOf, returnsJob, returnsListWithEtag } from "./operation-docs.ts";

export const NewInstanceBody = parametersOf("OP_INSTANCE_CREATE", [], {
  __version__: described(Type.Literal(1), "Required, except when creating several instances in one request."),
});

/** Routes that list and create instances. Other operations are in instance-operations.ts. */
export const instanceRoutes = defineRoutes("Instances", (route, { queries, jobs, responses }) => {
  const existing = (request: FastifyRequest): Instance => {
    const found = findInstance(queries, request);
    if (found === undefined) throw new AppError("instance_not_found", { instance: instanceNameIn(request) });
    return found;
  };

  const [full, masked] = [new InstanceJsonCache(queries, true), new InstanceJsonCache(queries, false)];
  const allInstances = async (request: FastifyRequest) => {
    const [key, texts] = canSeeSecrets(request) ? ["instances", full] : ["masked instances", masked];
    if (!responses.has(key)) await texts.prepare();
    return responses.withEtag(key, request, () => texts.all());
  };

  route("GET /2/instances", READ_INSTANCES)
    .describe("listInstances", "List instances", returnsListWithEtag(InstanceResponse))
    .handle((request) => {
      if (queryFlag(request, "bulk")) return allInstances(request);
      const all = instancesByName(queries.registry);
      return all.map(({ name }) => ({ id: name, name, uri: `/2/instances/${name}` }));
    });
  route("GET /2/instances/:instance", READ_INSTANCES)
    .describe("getInstance", "Get an instance", returns(InstanceResponse))
    .handle((request) => toInstanceDetail(queries, existing(request), canSeeSecrets(request)));
  route("GET /2/os", READ)
    .describe("listSystems", "List the images that hosts offer", returns(Texts))
    .handle(() => [...availableImages(queries).keys()].sort());

  registerTagRoutes(route, jobs, "Instance", {
    read: READ_INSTANCES,
    existing,
    nameIn: instanceNameIn,
    idOf: (request) => findInstance(queries, request)?.uuid ?? instanceNameIn(request),
  });

  route("GET /2/instances/:instance/console", READ_PRIVILEGED)
    .describe("getConsole", "Get an instance's console connection details; 503 unless it is running")
    .with(
      returns(object(each("instance kind", Text), { ...each("host user message", Text), command: Texts })),
    )
    .handle((request) => {
      const found = consoleOf(queries, instanceView(queries, existing(request)));
      if (found === null)
        throw new AppError("overloaded", { what: "the console" }, "Instance console unavailable");
      return found;
    });

  // This GET creates a job, so it needs write access.
  route("GET /2/instances/:instance/info", OPERATE)
    .describe("queryInstance", "Submit a job that returns an instance's full details")
    .with(returnsJob({ query: { static: flagParam("omit the runtime state.") } }))
    .handle((request) => {
      const isStatic = queryFlag(request, "static");
      const instanceName = instanceNameIn(request);
      const instance = findInstance(queries, request);
      const params = { instances: [instanceName], static: isStatic, use_locking: false };
      const name = "OP_INSTANCE_QUERY_DATA";
      if (instance === undefined)
        return submit(jobs, request, { name, params, steps: [instanceNotFound(instanceName)] });
      const result = { [instance.name]: toInstanceInfo(queries, instance, isStatic) };
      return submit(jobs, request, { name, params, result });
    });

  route("POST /2/instances", WRITE)
    .describe("createInstance", "Create an instance, or import one", returnsJob({ body: NewInstanceBody }))
    .about(
      'The instance must satisfy the `ipolicy` of the cluster. The default policy requires a NIC; `"nics": [{}]` is sufficient.',
    )
    .handle(async (request) => {
      const name = "OP_INSTANCE_CREATE";
      const params = parseOpcodeParams(name, requireVersion1Body(request.body), {});
      if (params["mode"] === "import") await waitForExportReport(queries, exportNameIn(params));
      await queries.logins.awaitKey();
      const order = creationOrder(queries, params, queryFlag(request, "dry-run"));
      if ("fails" in order) return submit(jobs, request, { name, params, steps: [order.fails] });
      return submit(jobs, request, { name, params, ...planOnLeader(order) });
    });

  // Each instance is created by its own job; the returned job lists their ids.
  route("POST /2/instances-multi-alloc", WRITE)
    .describe("createInstances", "Create several instances, with one job each")
    .with(
      returnsJob({ body: bodyOf("OP_INSTANCE_MULTI_ALLOC", [], { instances: Type.Array(NewInstanceBody) }) }),
    )
    .handle(async (request) => {
      const name = "OP_INSTANCE_MULTI_ALLOC";
      const params = parseOpcodeParams(name, request.body, {});
      const all = ((params["instances"] ?? []) as readonly OpcodeParams[]).map((one) => {
        const { __version__: _version, OP_ID: _opcode, ...own } = one;
        const read = parseOpcodeParams("OP_INSTANCE_CREATE", own, {});
        return { read, desired: parseInstanceSpec(queries, read) };
      });
      const specs = all.flatMap(({ desired }) => ("fails" in desired ? [] : [desired.wish]));
      const placements = new Map(
        placeNewInstances(queries, specs, {}).map(({ host }, i) => [specs[i]?.uuid ?? "", host] as const),
      );
      const allocatable: string[] = [];
      const failed: string[] = [];
      const submitted: (readonly [true, number])[] = [];
      for (const { read, desired } of all) {
        const host = "fails" in desired ? null : (placements.get(desired.wish.uuid) ?? null);
        (host === null ? failed : allocatable).push(String(read["instance_name"]));
        if (host === null || "fails" in desired || queryFlag(request, "dry-run")) continue;
        const part = String(read["instance_name"]);
        const where = { ...desired.where, likely: host.peer };
        const work = planOnLeader({ what: "create_instance", wish: desired.wish, where, tells: "name" });
        const order = { name: "OP_INSTANCE_CREATE", params: read, ...work, part } as const;
        submitted.push([true, await submit(jobs, request, order)]);
      }
      return submit(jobs, request, { name, params, result: { allocatable, failed, jobs: submitted } });
    });
});

function creationOrder(queries: Queries, params: OpcodeParams, isDry: boolean): OrFailure<InstanceOrder> {
  const { mode, source_handshake: handshake, source_x509_ca: certificate } = params;
  const source = mode === "import" ? resolveImportSource(queries, params) : null;
  if (source !== null && "fails" in source) return source;
  const isRemote = mode === "remote-import";
  const desired = parseInstanceSpec(
    queries,
    source?.params ?? (isRemote ? { ...params, mode: "create" } : params),
    source?.vcpus,
  );
  if ("fails" in desired) return desired;
  // A dry run reports the node by UUID, as Ganeti does.
  const order = { ...desired, tells: isDry ? "uuid" : "name" } as const;
  if (isRemote) {
    if (handshake === undefined) return { fails: wrongInput("Missing source handshake") };
    if (certificate === undefined) return { fails: wrongInput("Missing source X509 CA") };
    const origin = { handshake, certificate: certificate as string };
    return { what: "receive_instance", ...order, origin };
  }
  return source === null
    ? { what: "create_instance", ...order }
    : { what: "import_instance", ...order, from: source.from };
}

/** Finds the instance in the URL path by name, leading DNS labels or UUID. */
export function findInstance({ registry }: Queries, request: FastifyRequest): Instance | undefined {
  return resolveInstance(registry, instanceNameIn(request));
}

export function instanceNameIn({ params }: FastifyRequest): string {
  return (params as { readonly instance: string }).instance;
}

export function instanceNotFound(instance: string) {
  return { do: "fail", error: { kind: "instance_not_found", facts: { instance } } } as const;
}

function requireVersion1Body(body: unknown): OpcodeParams {
  if (!isRecord(body)) throw wrongType(body, "dict");
  const { __version__: version = 0, ...rest } = body;
  if (version === 1) return rest;
  if (version === 0)
    throw badRequest("__version__", "Instance creation request version 0 is no longer supported");
  throw badRequest("__version__", `Unsupported request data version ${JSON.stringify(version)}`);
}
