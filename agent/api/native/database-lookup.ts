import type { FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Jobs, Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { findNodeByName } from "#shared/registry/queries/database-nodes.ts";
import { setOfNode } from "#shared/registry/queries/replica-sets.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { requireRulesLevelFor } from "#shared/registry/rules-level-requirements.ts";

export function findSet({ registry }: Queries, text: string): ReplicaSet | undefined {
  const sets = [...registry.replicaSets.values()];
  return sets.find(({ uuid }) => uuid === text) ?? sets.find(({ name }) => name === text);
}

/** Also finds a replica set by one of its nodes, since a set may be unnamed. */
export function requireSet(queries: Queries, text: string): ReplicaSet {
  const { registry } = queries;
  const found = findSet(queries, text) ?? setOfNode(registry, findNodeByName(registry, text)?.uuid ?? text);
  if (found === undefined) throw new AppError("not_found", { what: `the database ${text}` });
  return found;
}

/** Returns the function that submits a database's job. It fails while any host's version is too old to run one. */
export function jobStarter({ jobs, queries }: { readonly jobs: Jobs; readonly queries: Queries }) {
  return async (request: FastifyRequest, reply: Pick<FastifyReply, "code">, spec: JobSpec) => {
    requireRulesLevelFor(queries.registry, { type: "config.apply_set", uuid: "" });
    const job = await jobs.submit(spec, writeContext(request));
    reply.code(202);
    return { job };
  };
}
