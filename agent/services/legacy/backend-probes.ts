import { Type, type Static } from "typebox";

import { FAILURE_CHARS_MAX, runHealthCheck } from "#agent/services/run-health-check.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ProbeBackend } from "#shared/scaling-groups/node-status.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { healthCheckOf } from "#shared/scaling-groups/health-check.ts";

const PROBE_EVERY_MS = 250;
const REQUEST_TIMEOUT_MS = 60_000;
/** A result that was not asked for this long is dropped. */
const FORGET_MS = 5000;
const NOT_CHECKED = "no response yet";

const ProbeRequest = Type.Object({
  node: Type.String(),
  port: Type.Integer({ minimum: 1, maximum: 65_535 }),
});
type ProbeRequest = Static<typeof ProbeRequest>;
const PROBE = defineRpc("elastic.probe", "bulk", {
  request: ProbeRequest,
  response: Type.Object({ failure: Nullable(Type.String({ maxLength: FAILURE_CHARS_MAX })) }),
});

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/**
 * Lets the leader run a health check on a new instance below rules level 5, where hosts may not report health. The
 * instance's own host runs the check, since a firewall may keep the leader out.
 */
export function backendProbes(deps: Deps): ProbeBackend {
  const { transport, clock } = deps;
  const results = new Map<string, { failure: string | null; askedMs: number; dueMs: number }>();
  PROBE.handle(transport, (request) => probeLocally(deps, request));
  return ({ id: node, instance, action }, { host, port }) => {
    const nowMs = clock.monotonicMs();
    for (const [key, { askedMs }] of results) if (nowMs - askedMs > FORGET_MS) results.delete(key);
    const key = `${instance} ${action} ${host} ${port}`;
    const result = results.get(key) ?? { failure: NOT_CHECKED, askedMs: nowMs, dueMs: nowMs };
    results.set(key, Object.assign(result, { askedMs: nowMs }));
    if (nowMs < result.dueMs) return result.failure;
    result.dueMs = Infinity;
    const response =
      host === transport.self
        ? probeLocally(deps, { node, port })
        : PROBE.call(transport, host, { node, port }, { timeoutMs: REQUEST_TIMEOUT_MS });
    void response
      .catch((error: unknown) => ({ failure: errorMessage(error) }))
      .then(({ failure }) => Object.assign(result, { failure, dueMs: clock.monotonicMs() + PROBE_EVERY_MS }));
    return result.failure;
  };
}

async function probeLocally(
  { registry: { state }, transport }: Omit<Deps, "clock">,
  { node, port }: ProbeRequest,
) {
  const known = state.groupNodes.get(node);
  const check = known === undefined ? null : healthCheckOf(state, known);
  const host = state.members.get(transport.self)?.addr;
  return {
    failure: check === null || host === undefined ? NOT_CHECKED : await runHealthCheck(check, { host, port }),
  };
}
