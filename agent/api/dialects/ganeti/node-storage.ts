import type { FastifyRequest } from "fastify";

import { described, Text } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { queryFlag, splitCommaList, queryValue } from "./url-query-params.ts";
import { badRequest } from "./errors.ts";
import { WAIT, OPERATE } from "./route-access.ts";
import { findNode, nodeNameIn } from "./name-lookup.ts";
import { factsOf, storageOf, toMib } from "./node-view.ts";
import { parseOpcodeParams } from "./opcode-param-validation.ts";
import { defineRoutes } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { flagParam, returnsJob } from "./operation-docs.ts";
import { type OpcodeName, OPCODES } from "./opcodes.ts";

const OUTPUT_FIELDS = ["node", "type", "name", "size", "used", "free", "allocatable"] as const;

const LVM_TIMEOUT_MS = 60_000;
/** Number of pages in which a host reports its storage units, twelve per page. */
const LIST_PAGES = 8;

const UNIT_QUERY = {
  ...OPCODES.OP_NODE_QUERY_STORAGE.takes,
  name: described(Text, "Name of the storage unit."),
};

/**
 * Node storage routes: the persistent data directory (`file`), and LVM physical volumes and volume groups if lvm2 is
 * installed.
 */
export const storageRoutes = defineRoutes("Nodes", (route, { queries, jobs }) => {
  /** Builds a no-op command that fails if the node does not exist. */
  const exists = (node: string) => ({
    type: "tags.add" as const,
    of: "member" as const,
    id: findNode(queries, node)?.peer ?? node,
    tags: [],
  });

  route("GET /2/nodes/:node/storage", WAIT)
    .describe("queryStorage", "Submit a job that lists a node's storage units")
    .with(
      returnsJob({
        query: {
          storage_type: UNIT_QUERY.storage_type,
          output_fields: described(Text, "Of `node,type,name,size,used,free,allocatable`."),
        },
        needs: ["output_fields"],
      }),
    )
    .handle((request) => {
      const fields = splitCommaList(requireQueryValue(request, "output_fields"));
      const unknown = fields.filter((field) => !OUTPUT_FIELDS.some((known) => known === field));
      if (unknown.length > 0)
        throw badRequest("output_fields", `Unknown output fields selected: ${unknown.join(", ")}`);
      const name = "OP_NODE_QUERY_STORAGE";
      const type = queryValue(request, "storage_type");
      const given = type === undefined ? {} : { storage_type: type };
      const { storage_type = "file" } = parseOpcodeParams(name, given, {});
      const node = nodeNameIn(request);
      const member = findNode(queries, node);
      const params = { output_fields: fields, storage_type, nodes: [node] };
      const commands = [exists(node)];
      if (member !== undefined && isLvm(storage_type)) {
        const query = { kind: storage_type, fields, node: member.name };
        const parts = Array.from({ length: LIST_PAGES }, (_, part) => ({ ...query, part }));
        const steps = [onHost("storage.list", member, parts)];
        return submit(jobs, request, { name, params, commands, steps });
      }
      const unit = member === undefined || storage_type !== "file" ? null : unitOf(queries, member);
      return submit(jobs, request, {
        name,
        params,
        commands,
        result: unit === null ? [] : [fields.map((field) => unit[field as keyof typeof unit])],
        log:
          unit === null
            ? [` - WARNING: Can't get storage data of the type '${String(storage_type)}' from node ${node}`]
            : [],
      });
    });

  const unitAction =
    (
      opcode: OpcodeName,
      { only, done }: { readonly only: string; readonly done: string },
      stepOf: (request: FastifyRequest, member: Member, name: string) => StepSpec,
    ) =>
    (request: FastifyRequest) => {
      const type = requireQueryValue(request, "storage_type");
      const unit = requireQueryValue(request, "name");
      parseOpcodeParams("OP_NODE_QUERY_STORAGE", { storage_type: type }, {});
      if (type !== only)
        throw badRequest("storage_type", `Storage units of type '${type}' can not be ${done}`);
      const node = nodeNameIn(request);
      const member = findNode(queries, node);
      return submit(jobs, request, {
        name: opcode,
        params: { node_name: node, storage_type: type, name: unit },
        commands: [exists(node)],
        steps: member === undefined ? [] : [stepOf(request, member, unit)],
        result: null,
      });
    };

  route("PUT /2/nodes/:node/storage/modify", OPERATE)
    .describe("changeStorage", "Enable or disable allocation on an `lvm-pv`")
    .with(
      returnsJob({
        query: { ...UNIT_QUERY, allocatable: flagParam("allow allocation on the storage unit.") },
        needs: ["storage_type", "name", "allocatable"],
      }),
    )
    .handle(
      unitAction("OP_NODE_MODIFY_STORAGE", { only: "lvm-pv", done: "modified" }, (request, member, name) => {
        requireQueryValue(request, "allocatable");
        return onHost("storage.allow", member, [{ name, allocatable: queryFlag(request, "allocatable") }]);
      }),
    );
  route("PUT /2/nodes/:node/storage/repair", OPERATE)
    .describe("repairStorage", "Repair an `lvm-vg`")
    .with(returnsJob({ query: UNIT_QUERY, needs: ["storage_type", "name"] }))
    .handle(
      unitAction("OP_REPAIR_NODE_STORAGE", { only: "lvm-vg", done: "repaired" }, (_request, member, name) =>
        onHost("storage.repair", member, [{ name }]),
      ),
    );
});

function isLvm(type: unknown): boolean {
  return type === "lvm-pv" || type === "lvm-vg";
}

function onHost(work: string, { peer }: Member, all: readonly Readonly<Record<string, unknown>>[]): StepSpec {
  const tasks = all.map((params) => ({ peer, params }));
  return { do: "hosts", work, timeout_ms: LVM_TIMEOUT_MS, tasks };
}

function unitOf(queries: Queries, member: Member) {
  const facts = factsOf(queries, member);
  const storage = facts === null ? undefined : storageOf(facts);
  if (storage === undefined) return null;
  const size = toMib(storage.size);
  const free = toMib(storage.free);
  return {
    node: member.name,
    type: "file",
    name: storage.path,
    size,
    used: size === null || free === null ? null : size - free,
    free,
    allocatable: true,
  } satisfies Record<(typeof OUTPUT_FIELDS)[number], unknown>;
}

function requireQueryValue(request: FastifyRequest, name: string): string {
  const text = queryValue(request, name);
  if (text === undefined) throw badRequest(name, `Missing the required '${name}' parameter`);
  return text;
}
