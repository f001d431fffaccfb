import type { FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/wire.ts";
import { clusterSubject } from "#shared/elastic/orders.ts";
import type { Receiver } from "#shared/registry/records/receiver.ts";

import { orderIn } from "./cluster-actions.ts";
import type { SenlinDeps } from "./deps.ts";
import { refusal } from "./errors.ts";
import { found } from "./find.ts";
import { FORMS } from "./forms.ts";
import { inLine } from "./line.ts";
import { formed, isMap, mapIn, textIn } from "./values.ts";

/** Maximum queued messages per cluster. */
const WAITING_MAX = 32;

/** Queues the cluster action that a receiver message requests. */
export async function notify(
  { queries, jobs }: Pick<SenlinDeps, "queries" | "jobs">,
  request: FastifyRequest,
  receiver: Receiver,
): Promise<void> {
  if (receiver.kind !== "message")
    throw refusal("BadRequest", "Notifying non-message receiver is not allowed.");
  const given = formed(isMap(request.body) ? request.body : {}, FORMS.message);
  const identity = textIn(given, "cluster") ?? receiver.cluster;
  const name = textIn(given, "action") ?? receiver.action;
  if (identity === null || name === null)
    throw refusal("BadRequest", "Both cluster identity and action must be specified.");
  const cluster = found(queries.registry.elasticClusters, identity);
  if (cluster === null) throw refusal("BadRequest", `Cluster (${identity}) cannot be found.`);
  const inputs = { ...receiver.params, ...mapIn(given, "params") };
  const order = orderIn(name, inputs);

  const wanted = { action: crypto.randomUUID(), cause: "Receiver", inputs } as const;
  const wait = { order, subject: clusterSubject(cluster), most: WAITING_MAX, what: "messages" };
  const wish = inLine(queries.registry, wanted, cluster, wait);
  await jobs.submit(wish, writeContext(request));
}
