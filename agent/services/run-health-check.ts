import { errorMessage } from "#shared/lib/error-message.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { checkHeadersOf } from "#shared/scaling-groups/balancer-policy-settings.ts";
import type { HealthCheck } from "#shared/scaling-groups/health-check.ts";
import type { Check } from "./checks/check-interface.ts";
import { httpCheck } from "./checks/http.ts";
import { tcpCheck, type TcpTarget } from "./checks/tcp.ts";

const FAILURE_CHARS_MAX = 200;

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
