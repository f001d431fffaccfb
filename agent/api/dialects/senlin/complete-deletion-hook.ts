import type { FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";

import { actionsOf } from "./action-view.ts";
import type { SenlinDeps } from "./route-dependencies.ts";
import { malformed } from "./errors.ts";
import { resourceNotFound } from "./find-resource.ts";
import { requireVersion } from "./route-access.ts";
import { isMap, stringField } from "./body-validation.ts";

/** The minor microversion that introduced `complete_lifecycle`. */
const SINCE = 9;

/** Returns the token of a `complete_lifecycle` body, or null for any other action. */
export function parseLifecycleToken(request: FastifyRequest): string | null {
  const { body } = request;
  const [first, second] = isMap(body) ? Object.entries(body) : [];
  if (first?.[0] !== "complete_lifecycle" || second !== undefined) return null;
  if (!isMap(first[1])) throw malformed("The data provided is not a map");
  requireVersion(request, SINCE);
  const token = stringField(first[1], "lifecycle_action_token");
  if (token === undefined) throw malformed("'lifecycle_action_token' is a required property");
  return token.toLowerCase();
}

/**
 * Completes a deletion hook: releases the token's node for removal and returns the removal action's id. Idempotent, and
 * a no-op for an action that never waited.
 */
export async function completeLifecycle(
  { queries, commands }: Pick<SenlinDeps, "queries" | "commands">,
  request: FastifyRequest,
  { id }: ScalingGroup,
  token: string,
): Promise<string> {
  const removal = queries.registry.departures.get(token);
  if (removal === undefined && actionsOf(queries.registry).has(token)) return token;
  if (removal?.cluster !== id) throw resourceNotFound("action", token);
  const { action } = removal;
  await commands.submit({ type: "elasticcluster.let_go", id, action, only: token }, writeContext(request));
  return token;
}
