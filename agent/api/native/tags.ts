import type { FastifyContextConfig } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import type { TagSubject } from "#shared/contract/tags.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { tagOperation, type TagOwner } from "#shared/jobs/tag-operation.ts";
import { findGroup } from "#shared/registry/queries/host-groups.ts";
import { resolveInstance } from "#shared/registry/queries/instances.ts";
import { findNetwork } from "#shared/registry/queries/networks.ts";

import { JOB_NOTE } from "./jobs.ts";
import { findHost } from "./name-lookup.ts";
import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";

const READ_TAGS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["cluster", "members", "groups", "instances", "networks"] },
};
const SUBJECT_NOTE =
  "Give at most one of `host`, `group`, `instance` and `network`; without one, the tags are the cluster's.";

/** Routes for the tags of the cluster, hosts, host groups, instances and networks. */
export const tagRoutes = defineRoutes("Cluster", (route, { queries, jobs }) => {
  route("GET /tags", READ_TAGS)
    .describe("listTags", "List tags")
    .about(SUBJECT_NOTE)
    .handle(async ({ query }) => {
      const { owner, record } = lookUp(queries, query);
      if (!record) throw new AppError("not_found", { what: owner.name ?? "the cluster" });
      return { tags: [...(record.tags ?? [])] };
    });

  for (const [verb, summary] of [
    ["add", "Add tags"],
    ["remove", "Remove tags"],
  ] as const)
    route(`POST /tags/${verb}`, WRITE)
      .describe(`${verb}Tags`, summary)
      .about(`${SUBJECT_NOTE} ${JOB_NOTE}`)
      .handle((request, reply) => {
        const { owner } = lookUp(queries, request.body);
        return submitJob(jobs, request, reply, tagOperation(`tags.${verb}`, owner, request.body.tags));
      });
});

interface Tagged {
  /** If there is no record, the id is the caller's text, so that a job's error names it. */
  readonly owner: TagOwner;
  readonly record: { readonly tags?: readonly string[] } | null | undefined;
}

function lookUp(queries: Queries, { host, group, instance, network }: TagSubject): Tagged {
  if ([host, group, instance, network].filter((name) => name !== undefined).length > 1)
    throw new AppError("bad_request", {
      field: "request",
      rule: "must name at most one of host, group, instance and network",
    });
  const byUuid = (
    of: TagOwner["of"],
    name: string,
    record?: Tagged["record"] & { readonly uuid: string },
  ) => ({
    owner: { of, id: record?.uuid ?? name, name },
    record,
  });
  if (group !== undefined) return byUuid("group", group, findGroup(queries, group));
  if (instance !== undefined)
    return byUuid("instance", instance, resolveInstance(queries.registry, instance));
  if (network !== undefined) return byUuid("network", network, findNetwork(queries, network));
  if (host === undefined) return { owner: { of: "cluster", id: "" }, record: queries.registry.cluster };
  const record = findHost(queries, host);
  return { owner: { of: "member", id: record?.peer ?? host, name: host }, record };
}
