import type { Fields } from "#shared/elastic/spec-property-resolver.ts";

const PROTOCOLS = ["HTTP", "HTTPS", "TCP"] as const;

const adminStateField = (what: string) =>
  ({ type: "Boolean", description: `Whether ${what}.`, default: true }) as const;
const protocol = {
  type: "String",
  description: "That of clients and nodes alike; only HTTP is looked into.",
  default: "HTTP",
  allowed: PROTOCOLS,
} as const;

const POOL: Fields = {
  protocol,
  protocol_port: {
    type: "Integer",
    description: "Only shown: each node is told its own port in PORT.",
    default: 80,
  },
  subnet: { type: "String", description: "Only shown." },
  lb_method: {
    type: "String",
    description: "Who gets the next request.",
    default: "ROUND_ROBIN",
    allowed: ["LEAST_CONNECTIONS", "ROUND_ROBIN", "SOURCE_IP"],
  },
  admin_state_up: adminStateField("there is a balancer"),
  session_persistence: {
    type: "Map",
    description: "How a client comes back to the same node.",
    schema: {
      type: {
        type: "String",
        description: "By its address, by a cookie of the balancer's, or by one that nodes give.",
        allowed: ["APP_COOKIE", "HTTP_COOKIE", "SOURCE_IP"],
      },
      cookie_name: { type: "String", description: "Of the cookie that nodes give." },
    },
  },
};

const VIP: Fields = {
  subnet: { type: "String", description: "Only shown." },
  network: { type: "String", description: "Only shown." },
  address: {
    type: "String",
    description: "What clients are told; an address that you move between the balancers yourself.",
  },
  connection_limit: {
    type: "Integer",
    description: "Connections at once, to each balancer; -1: as many as it takes.",
    default: -1,
  },
  protocol,
  protocol_port: { type: "Integer", description: "Where balancers listen.", default: 80 },
  admin_state_up: adminStateField("there is a balancer"),
  timeout_client_data: {
    type: "Integer",
    description: "Longest silence of a client that is to say something. Milliseconds.",
    default: 50_000,
  },
  timeout_member_data: {
    type: "Integer",
    description: "Longest silence of a node that is to answer. Milliseconds.",
    default: 600_000,
  },
};

const MONITOR: Fields = {
  type: {
    type: "String",
    description: "What nodes must answer beside being told to run. PING is a connection, as TCP is.",
    default: "PING",
    allowed: ["HTTP", "HTTPS", "PING", "TCP"],
  },
  delay: { type: "Integer", description: "Between two questions. Seconds.", default: 10 },
  timeout: { type: "Integer", description: "Longest wait for an answer. Seconds.", default: 5 },
  max_retries: { type: "Integer", description: "Failures in a row that take a node out.", default: 3 },
  admin_state_up: adminStateField("nodes are asked"),
  http_method: {
    type: "String",
    description: "Of the question.",
    default: "GET",
    allowed: ["DELETE", "GET", "POST", "PUT"],
  },
  url_path: { type: "String", description: "Of the question.", default: "/" },
  expected_codes: { type: "String", description: "Good answers: 200, 200-204 or 200,202.", default: "200" },
};

const FIELDS: Fields = {
  pool: { type: "Map", description: "The nodes.", schema: POOL },
  vip: { type: "Map", description: "What clients connect to.", schema: VIP },
  health_monitor: { type: "Map", description: "Which nodes are asked how they are.", schema: MONITOR },
  lb_status_timeout: { type: "Integer", description: "Only shown. Seconds.", default: 300 },
};

const ZONED: Fields = {
  ...FIELDS,
  availability_zone: { type: "String", description: "A node group, whose hosts balance; all, without it." },
};

const FLAVORED: Fields = { ...ZONED, flavor_id: { type: "String", description: "Only shown." } };

export const LOAD_BALANCING_POLICY_VERSIONS = [
  { version: "1.0", since: "2016.04", fields: FIELDS },
  { version: "1.1", since: "2018.01", fields: FIELDS },
  { version: "1.2", since: "2020.02", fields: ZONED },
  { version: "1.3", since: "2020.03", fields: FLAVORED },
];

/** Agents at an older rules level run no balancer for a policy that has one of these properties. */
const NEWER_PROPERTIES = ["timeout_client_data", "timeout_member_data"];

/** Returns a load-balancing policy property that requires a newer rules level, with that level, or null. */
export function laterPropertyIn(spec: Readonly<Record<string, unknown>>) {
  const { vip = {} } = (spec["properties"] ?? {}) as { readonly vip?: object | null };
  const name = NEWER_PROPERTIES.find((one) => one in (vip ?? {}));
  return name === undefined ? null : { name, since: 3 };
}
