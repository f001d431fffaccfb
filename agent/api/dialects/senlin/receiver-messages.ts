import type { FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { clusterSubject } from "#shared/scaling-groups/action-job-specs.ts";
import type { Receiver } from "#shared/registry/records/webhook-receiver.ts";

import { parseMessageOrder } from "./cluster-action-parsers.ts";
import type { SenlinDeps } from "./route-dependencies.ts";
import { badRequest } from "./errors.ts";
import { findResource } from "./find-resource.ts";
import { BODY_SCHEMAS } from "./body-schemas.ts";
import { queuedJobSpec } from "./queued-job-spec.ts";
import { validateFields, isMap, mapField, stringField } from "./body-validation.ts";

/** Maximum queued Senlin receiver messages per scaling group. */
const WAITING_MAX = 32;

/** Queues the cluster action that a receiver message requests. */
export async function notify(
  { queries, jobs }: Pick<SenlinDeps, "queries" | "jobs">,
  request: FastifyRequest,
  receiver: Receiver,
): Promise<void> {
  if (receiver.kind !== "message") throw badRequest("Notifying non-message receiver is not allowed.");
  const given = validateFields(isMap(request.body) ? request.body : {}, BODY_SCHEMAS.message);
  const identity = stringField(given, "cluster") ?? receiver.cluster;
  const name = stringField(given, "action") ?? receiver.action;
  if (identity === null || name === null)
    throw badRequest("Both cluster identity and action must be specified.");
  const cluster = findResource(queries.registry.scalingGroups, identity);
  if (cluster === null) throw badRequest(`Cluster (${identity}) cannot be found.`);
  const inputs = { ...receiver.params, ...mapField(given, "params") };
  const order = parseMessageOrder(name, inputs);

  const desired = { action: crypto.randomUUID(), cause: "Receiver", inputs } as const;
  const wait = { order, subject: clusterSubject(cluster), maxQueued: WAITING_MAX, what: "messages" };
  const spec = queuedJobSpec(queries.registry, desired, cluster, wait);
  await jobs.submit(spec, writeContext(request));
}
