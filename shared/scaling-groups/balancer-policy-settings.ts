import { textOf, type Values } from "./spec-property-resolver.ts";

/** How requests are spread over the nodes of a cluster (Senlin clusters API: loadbalance). */
export interface BalancerSettings {
  /** The load balancer port that clients connect to. */
  readonly port: number;
  /** The address advertised to clients. Null uses the address of a host that runs the balancer. */
  readonly address: string | null;
  /** The load balancer's connection limit; -1 uses its default. */
  readonly connectionsMax: number;
  /** Inactivity timeouts for the client side and the node side of a connection. */
  readonly clientMs: number;
  readonly nodeMs: number;
  /** Whether to balance HTTP requests rather than TCP connections. */
  readonly isHttp: boolean;
  readonly method: "leastconn" | "roundrobin" | "source";
  /** The session persistence cookie. `isOwn` means that the balancer sets it and nodes never see it. */
  readonly cookie: { readonly name: string; readonly isOwn: boolean } | null;
  /** The load balancer's health check settings. Null disables the checks. */
  readonly monitor: HealthMonitor | null;
  /** How long an updated or moved instance may take to pass its first health check. */
  readonly startS: number;
  /** The node group whose hosts run the balancer, or null for all hosts. */
  readonly zone: string | null;
}

export interface HealthMonitor {
  readonly everyS: number;
  readonly timeoutS: number;
  readonly fall: number;
  readonly isTls: boolean;
  /** The health check's HTTP request and expected statuses. Null if a successful connection counts as healthy. */
  readonly http: HttpCheck | null;
}

export interface HttpCheck {
  readonly method: string;
  readonly path: string;
  readonly codes: string;
  /** The name of the workload's site, if it has one. */
  readonly site?: string;
}

/** Returns the headers of a check, for agents and load balancers alike. `authority` is the instance's `HOST:PORT`. */
export function checkHeadersOf({ site }: HttpCheck, authority: string): Readonly<Record<string, string>> {
  return site === undefined ? { Host: authority } : { Host: site, "X-Forwarded-Proto": "https" };
}

const METHODS = { LEAST_CONNECTIONS: "leastconn", ROUND_ROBIN: "roundrobin", SOURCE_IP: "source" } as const;
/** Name of the balancer's own persistence cookie, as in OpenStack's load balancers. */
const COOKIE = "SRV";

/** Parses a load-balancing policy's properties. Returns null if it is disabled or invalid. */
export function parseBalancerSettings(properties: Values): BalancerSettings | null {
  const { pool, vip, monitor } = partsOf(properties);
  if (validateBalancerSettings(properties) !== null) return null;
  if (pool["admin_state_up"] !== true || vip["admin_state_up"] !== true) return null;
  const { type, cookie_name } = pool["session_persistence"] as Values;
  const method = type === "SOURCE_IP" ? "source" : METHODS[pool["lb_method"] as keyof typeof METHODS];
  const isCookie = type === "HTTP_COOKIE" || type === "APP_COOKIE";
  const isOwn = type === "HTTP_COOKIE";
  return {
    port: Number(vip["protocol_port"]),
    address: textOrNull(vip["address"]),
    connectionsMax: Number(vip["connection_limit"]),
    clientMs: Number(vip["timeout_client_data"]),
    nodeMs: Number(vip["timeout_member_data"]),
    isHttp: pool["protocol"] === "HTTP",
    method,
    cookie: isCookie ? { name: isOwn ? COOKIE : textOf(cookie_name), isOwn } : null,
    monitor: monitor["admin_state_up"] === true ? monitorOf(monitor) : null,
    startS: Number(properties["lb_status_timeout"]),
    zone: textOrNull(properties["availability_zone"]),
  };
}

function monitorOf(properties: Values): HealthMonitor {
  const { type, delay, timeout, max_retries, http_method, url_path, expected_codes } = properties;
  const http = { method: textOf(http_method), path: textOf(url_path), codes: textOf(expected_codes) };
  return {
    everyS: Number(delay),
    timeoutS: Number(timeout),
    fall: Number(max_retries),
    isTls: type === "HTTPS",
    http: type === "HTTP" || type === "HTTPS" ? http : null,
  };
}

function partsOf(properties: Values) {
  const [pool, vip, monitor] = ["pool", "vip", "health_monitor"].map((name) => properties[name] as Values);
  return { pool: pool ?? {}, vip: vip ?? {}, monitor: monitor ?? {} };
}

function textOrNull(value: unknown): string | null {
  return textOf(value) === "" ? null : textOf(value);
}

/** Patterns for strings written to HAProxy's configuration. They exclude characters that would end a token. */
const STRING_RULES = {
  cookie_name: [/^[\w.-]{1,64}$/, "must be 1 to 64 characters and contain only letters, digits and _ . -"],
  url_path: [/^\/[!-&(-~]{0,1023}$/, "must begin with / and contain no spaces or quotes"],
  expected_codes: [
    /^\d{3}(-\d{3})?(,\d{3}(-\d{3})?){0,31}$/,
    "must be HTTP status codes such as 200, 200-204 or 200,202",
  ],
} as const;

const NUMBER_RANGES = [
  ["vip", "protocol_port", 1, 65_535],
  ["vip", "timeout_client_data", 1, 86_400_000],
  ["vip", "timeout_member_data", 1, 86_400_000],
  ["health_monitor", "delay", 1, 3600],
  ["health_monitor", "timeout", 1, 3600],
  ["health_monitor", "max_retries", 1, 100],
] as const;

export function validateBalancerSettings(properties: Values): string | null {
  const { pool, vip, monitor } = partsOf(properties);
  for (const [part, name, min, max] of NUMBER_RANGES) {
    const value = Number((properties[part] as Values)[name]);
    if (value < min || value > max) return `the '${name}' for '${part}' must be from ${min} to ${max}`;
  }
  const limit = Number(vip["connection_limit"]);
  if (limit !== -1 && (limit < 1 || limit > 1_000_000))
    return "the 'connection_limit' for 'vip' must be -1, or from 1 to 1000000";
  const address = textOrNull(vip["address"]);
  if (address !== null && !/^[\da-fA-F:.]{2,45}$/.test(address))
    return "the 'address' for 'vip' must be an IP address";
  const isHttp = pool["protocol"] === "HTTP";
  if (isHttp !== (vip["protocol"] === "HTTP"))
    return "the 'protocol' must be HTTP for both 'pool' and 'vip', or for neither";
  const { type, cookie_name } = pool["session_persistence"] as Values;
  if (!isHttp && (type === "HTTP_COOKIE" || type === "APP_COOKIE"))
    return `the 'session_persistence' ${type} needs the 'protocol' HTTP`;
  if (type === "APP_COOKIE" && textOf(cookie_name) === "")
    return "the 'session_persistence' APP_COOKIE needs a 'cookie_name'";
  const texts = { cookie_name, url_path: monitor["url_path"], expected_codes: monitor["expected_codes"] };
  for (const [name, [pattern, rule]] of Object.entries(STRING_RULES)) {
    const text = textOf(texts[name as keyof typeof texts]);
    if (text !== "" && !pattern.test(text)) return `the '${name}' ${rule}`;
  }
  return null;
}
