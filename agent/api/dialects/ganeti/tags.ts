import type { FastifyInstance, FastifyPluginAsync, FastifyRequest } from "fastify";

import type { Jobs, Queries } from "#agent/api/ports.ts";
import type { Command } from "#shared/registry/commands.ts";

import { queryValues } from "./query-params.ts";
import { badRequest } from "./errors.ts";
import { READ_TAGS, WRITE } from "./route-access.ts";
import { wrongType } from "./opcode-params.ts";
import { serve } from "./register-route.ts";
import { submit } from "./submit-job.ts";

/**
 * A taggable object, with its type in Ganeti (`kind`) and in the registry (`of`). For an unknown object, `id` is the
 * requested name.
 */
interface Tagged {
  readonly kind: "cluster" | "nodegroup" | "node" | "network" | "instance";
  readonly of: "cluster" | "group" | "member" | "network" | "instance";
  readonly name?: string;
  readonly id: string;
}

export const tagRoutes: FastifyPluginAsync<{ queries: Queries; jobs: Jobs }> = async (
  app,
  { queries, jobs },
) => {
  const tags = () => queries.registry.cluster?.tags ?? [];
  serve(app, { method: "GET", url: "/2/tags", config: READ_TAGS }, tags);
  registerTagWrites(app, jobs, "/2/tags", () => ({ kind: "cluster", of: "cluster", id: "" }));
};

export function registerTagWrites(
  app: FastifyInstance,
  jobs: Jobs,
  url: string,
  find: (request: FastifyRequest) => Tagged,
): void {
  const change = (type: "tags.add" | "tags.remove") => (request: FastifyRequest) => {
    const tags = parseTags(request);
    const { kind, of, name, id } = find(request);
    const command: Command = { type, of, id, tags };
    const params = { kind, tags, ...(name === undefined ? {} : { name }) };
    const opcode = type === "tags.add" ? "OP_TAGS_SET" : "OP_TAGS_DEL";
    return submit(jobs, request, { name: opcode, params, commands: [command], result: null });
  };
  serve(app, { method: "PUT", url, config: WRITE }, change("tags.add"));
  serve(app, { method: "DELETE", url, config: WRITE }, change("tags.remove"));
}

/**
 * Reads tags from `?tag=a&tag=b`, as clients send them, or from a body list, as documented. Ganeti ignores the body and
 * reports success without a change; Muster accepts both forms.
 */
function parseTags(request: FastifyRequest): string[] {
  const named = queryValues(request, "tag").filter((tag) => tag !== "");
  if (named.length > 0) return [...named];
  const { body } = request;
  const listed = body === undefined || body === null ? [] : body;
  if (!Array.isArray(listed)) throw wrongType(body, "list");
  if (listed.some((tag) => typeof tag !== "string")) throw badRequest("tags", "Tags are texts");
  if (listed.length === 0) throw badRequest("tag", "Missing the required 'tag' parameter");
  return listed as string[];
}
