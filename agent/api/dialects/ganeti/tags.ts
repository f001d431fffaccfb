import type { FastifyRequest, FastifyContextConfig } from "fastify";

import { described, orNull, returns, Texts } from "#agent/api/openapi/operation.ts";
import type { Jobs } from "#agent/api/ports.ts";
import { tagOperation } from "#shared/jobs/tag-operation.ts";

import { queryValues } from "./url-query-params.ts";
import { badRequest } from "./errors.ts";
import { WRITE } from "./route-access.ts";
import { wrongType } from "./opcode-param-validation.ts";
import type { GanetiRoute } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { returnsJob } from "./operation-docs.ts";

/** Each taggable type's path, and its name in the registry. */
const TAGGABLE = {
  Cluster: { path: "/2", of: "cluster" },
  Group: { path: "/2/groups/:group", of: "group" },
  Instance: { path: "/2/instances/:instance", of: "instance" },
  Network: { path: "/2/networks/:network", of: "network" },
  Node: { path: "/2/nodes/:node", of: "member" },
} as const;

interface TagOwner {
  readonly read: FastifyContextConfig;
  readonly existing: (request: FastifyRequest) => { readonly tags?: readonly string[] } | null;
  readonly nameIn?: (request: FastifyRequest) => string;
  /** Returns the id of the tagged object, or the requested name if the object is unknown. */
  readonly idOf: (request: FastifyRequest) => string;
}

export function registerTagRoutes(
  route: GanetiRoute,
  jobs: Jobs,
  owner: keyof typeof TAGGABLE,
  { read, existing, nameIn, idOf }: TagOwner,
): void {
  const { path, of } = TAGGABLE[owner];
  const change = (type: "tags.add" | "tags.remove") => (request: FastifyRequest) => {
    const subject = { of, id: idOf(request), ...(nameIn && { name: nameIn(request) }) };
    return submit(jobs, request, tagOperation(type, subject, parseTags(request)));
  };
  const details = returnsJob({
    query: { tag: described(Texts, "The tags to add or remove. They can be sent in the body instead.") },
    body: orNull(Texts),
  });
  route(`GET ${path}/tags`, read)
    .describe(`get${owner}Tags`, "List tags", returns(Texts))
    .handle((request) => existing(request)?.tags ?? []);
  route(`PUT ${path}/tags`, WRITE)
    .describe(`add${owner}Tags`, "Add tags", details)
    .handle(change("tags.add"));
  route(`DELETE ${path}/tags`, WRITE)
    .describe(`remove${owner}Tags`, "Remove tags", details)
    .handle(change("tags.remove"));
}

/**
 * Reads tags from `?tag=a&tag=b`, as clients send them, or from a body list, as documented. Ganeti ignores the body and
 * reports success without a change; Muster accepts both forms.
 */
function parseTags(request: FastifyRequest): string[] {
  const named = queryValues(request, "tag").filter((tag) => tag !== "");
  if (named.length > 0) return [...named];
  const { body } = request;
  const listed = body ?? [];
  if (!Array.isArray(listed)) throw wrongType(body, "list");
  if (listed.some((tag) => typeof tag !== "string")) throw badRequest("tags", "Tags must be strings");
  if (listed.length === 0) throw badRequest("tag", "Missing the required 'tag' parameter");
  return listed as string[];
}
