import {
  checkHeadersOf,
  type BalancerSettings,
  type HealthMonitor,
} from "#shared/scaling-groups/balancer-policy-settings.ts";
import { LONGEST_TIMEOUT_MS, type Pool } from "./config.ts";
import { HOLD_MS, holdTimeoutRule } from "./holding.ts";

const TUNNEL_IDLE_TIMEOUT_MS = 3_600_000;

/** The `HOST:PORT` of the instance that is checked, with brackets around an IPv6 address. */
const CHECKED_AUTHORITY = String.raw`%[bc_dst,regsub("^.*:.*$","[\0]")]:%[bc_dst_port]`;

export type PoolSettings = Pick<BalancerSettings, "isHttp" | "nodeMs" | "method" | "cookie" | "monitor">;

/** Translates a pool's settings. `cookieKey` is equal on all hosts, so that their persistence cookies match. */
export function poolSection(
  { isHttp, nodeMs, method, cookie, monitor }: PoolSettings,
  cookieKey = "",
): Pick<Pool, "isHttp" | "lines" | "check"> {
  const lines = [
    `mode ${isHttp ? "http" : "tcp"}`,
    `timeout server ${nodeMs}ms`,
    `timeout tunnel ${Math.max(TUNNEL_IDLE_TIMEOUT_MS, nodeMs)}ms`,
    `balance ${method}`,
    ...(method === "source" ? ["hash-type consistent"] : []),
    ...(isHttp
      ? [
          "retry-on conn-failure empty-response",
          "http-request disable-l7-retry unless { method GET HEAD OPTIONS }",
          ...holdTimeoutRule(Math.min(nodeMs + HOLD_MS, LONGEST_TIMEOUT_MS)),
        ]
      : []),
    ...(cookie === null
      ? []
      : [
          `dynamic-cookie-key ${cookieKey}`,
          `cookie ${cookie.name} ${cookie.isOwn ? "insert indirect" : "prefix"} nocache dynamic`,
        ]),
    ...(monitor === null ? [] : checkLines(monitor)),
  ];
  return { isHttp, lines, check: monitor && checkOptions(monitor) };
}

function checkLines({ timeoutS, http }: HealthMonitor): readonly string[] {
  const timeout = `timeout check ${timeoutS}s`;
  if (http === null) return [timeout];
  const headers = Object.entries(checkHeadersOf(http, CHECKED_AUTHORITY))
    .map(([name, value]) => `hdr ${name} '${value}'`)
    .join(" ");
  return [
    timeout,
    "option httpchk",
    // By default, HAProxy resets the connection after the headers, which many servers log as an error.
    "http-check connect default linger",
    `http-check send meth ${http.method} uri '${http.path}' ver HTTP/1.1 ${headers}`,
    `http-check expect status ${http.codes}`,
  ];
}

function checkOptions({ everyS, fall, isTls }: HealthMonitor): string {
  const tls = isTls ? " check-ssl verify none" : "";
  return `check inter ${everyS}s fastinter 1s downinter 1s fall ${fall} rise 1${tls}`;
}
