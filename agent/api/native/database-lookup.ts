import type { FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Jobs, Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import {
  databaseOf,
  databaseOfReplica,
  databaseOfReplicaNamed,
  type Database,
} from "#shared/registry/queries/databases.ts";

/** Also finds a database by one of its replicas, since a replica set may be unnamed. */
export function requireDatabase({ registry }: Queries, text: string): Database {
  const found =
    databaseOf(registry, text) ?? databaseOfReplica(registry, text) ?? databaseOfReplicaNamed(registry, text);
  if (found === undefined) throw new AppError("not_found", { what: `the database ${text}` });
  return found;
}

/** Returns the function that submits a database's job. */
export function jobStarter({ jobs }: { readonly jobs: Jobs }) {
  return async (request: FastifyRequest, reply: Pick<FastifyReply, "code">, spec: JobSpec) => {
    const job = await jobs.submit(spec, writeContext(request));
    reply.code(202);
    return { job };
  };
}
