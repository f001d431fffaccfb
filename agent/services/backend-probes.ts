import { Type, type Static } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ProbeBackend } from "#shared/scaling-groups/node-status.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { Nullable } from "#shared/model/nullable.ts";
import type { Check } from "./checks/check-interface.ts";
import { httpCheck } from "./checks/http.ts";
import { tcpCheck, type TcpTarget } from "./checks/tcp.ts";
import { healthCheckOf, type HealthCheck } from "#shared/scaling-groups/health-check.ts";
import { checkHeadersOf } from "#shared/scaling-groups/balancer-policy-settings.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const PROBE_EVERY_MS = 250;
const REQUEST_TIMEOUT_MS = 60_000;
/** A result that was not asked for this long is dropped. */
const FORGET_MS = 5000;
const FAILURE_CHARS_MAX = 200;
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

/** Checks a port of this host once. Returns why that fails, or null. Never rejects. */
export function runHealthCheck(
  check: HealthCheck,
  target: TcpTarget,
  ...stopped: readonly AbortSignal[]
): Promise<string | null> {
  return failureWithin(check.timeoutS, stopped, async (signal) => {
    const { state, output } = await checkOf(check, target)({ signal, begin: () => {} });
    return state === "pass" ? null : output;
  });
}

/** Runs a check that returns why it fails, or null. The result is safe to report and to print. Never rejects. */
export async function failureWithin(
  timeoutS: number,
  stopped: readonly AbortSignal[],
  run: (signal: AbortSignal) => Promise<string | null>,
): Promise<string | null> {
  const timeout = AbortSignal.timeout(timeoutS * 1000);
  const failure = await run(AbortSignal.any([timeout, ...stopped])).catch((error: unknown) =>
    timeout.aborted ? "timed out" : errorMessage(error),
  );
  return failure && escapeControls(failure).slice(0, FAILURE_CHARS_MAX).toWellFormed();
}

function checkOf(monitor: HealthCheck, target: TcpTarget): Check {
  if (!monitor.http) return tcpCheck(target);
  const { host, port } = target;
  const { method, path, codes } = monitor.http;
  const expected = codes.split(",").flatMap((range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return Array.from({ length: Math.max(0, last - first + 1) }, (_, i) => first + i);
  });
  const authority = `${hostInUrl(host)}:${port}`;
  const url = `${monitor.isTls ? "https" : "http"}://${authority}${path}`;
  const headers = checkHeadersOf(monitor.http, authority);
  return httpCheck({ url, insecure: true, method, headers, body: null, expected });
}
