import type { Fields } from "#shared/scaling-groups/spec-property-resolver.ts";

const PROTOCOLS = ["HTTP", "HTTPS", "TCP"] as const;

const adminStateField = (what: string) =>
  ({ type: "Boolean", description: `Whether ${what}.`, default: true }) as const;
const protocol = {
  type: "String",
  description: "Protocol used by both clients and nodes. Only HTTP traffic is inspected.",
  default: "HTTP",
  allowed: PROTOCOLS,
} as const;

const POOL: Fields = {
  protocol,
  protocol_port: {
    type: "Integer",
    description: "Stored but not used: each node receives its own port in PORT.",
    default: 80,
  },
  subnet: { type: "String", description: "Stored but not used." },
  lb_method: {
    type: "String",
    description: "Load-balancing algorithm.",
    default: "ROUND_ROBIN",
    allowed: ["LEAST_CONNECTIONS", "ROUND_ROBIN", "SOURCE_IP"],
  },
  admin_state_up: adminStateField("the load balancer is enabled"),
  session_persistence: {
    type: "Map",
    description: "How a client's requests are kept on the same node.",
    schema: {
      type: {
        type: "String",
        description: "Persistence method: client address, load balancer cookie or application cookie.",
        allowed: ["APP_COOKIE", "HTTP_COOKIE", "SOURCE_IP"],
      },
      cookie_name: { type: "String", description: "Name of the application cookie." },
    },
  },
};

const VIP: Fields = {
  subnet: { type: "String", description: "Stored but not used." },
  network: { type: "String", description: "Stored but not used." },
  address: {
    type: "String",
    description: "Address advertised to clients. You must move it between the load balancers yourself.",
  },
  connection_limit: {
    type: "Integer",
    description: "Maximum concurrent connections per load balancer; -1 for as many as it supports.",
    default: -1,
  },
  protocol,
  protocol_port: { type: "Integer", description: "Port that the load balancers listen on.", default: 80 },
  admin_state_up: adminStateField("the load balancer is enabled"),
  timeout_client_data: {
    type: "Integer",
    description: "Client inactivity timeout, in milliseconds.",
    default: 50_000,
  },
  timeout_member_data: {
    type: "Integer",
    description: "Node inactivity timeout, in milliseconds.",
    default: 600_000,
  },
};

const MONITOR: Fields = {
  type: {
    type: "String",
    description: "Health check that running nodes must pass. PING and TCP both open a TCP connection.",
    default: "PING",
    allowed: ["HTTP", "HTTPS", "PING", "TCP"],
  },
  delay: { type: "Integer", description: "Interval between health checks, in seconds.", default: 10 },
  timeout: { type: "Integer", description: "Health check timeout, in seconds.", default: 5 },
  max_retries: {
    type: "Integer",
    description: "Consecutive failures before a node is taken out of rotation.",
    default: 3,
  },
  admin_state_up: adminStateField("health checks are enabled"),
  http_method: {
    type: "String",
    description: "HTTP method of the health check.",
    default: "GET",
    allowed: ["DELETE", "GET", "POST", "PUT"],
  },
  url_path: { type: "String", description: "URL path of the health check.", default: "/" },
  expected_codes: {
    type: "String",
    description: "HTTP status codes that count as healthy, such as 200, 200-204 or 200,202.",
    default: "200",
  },
};

const FIELDS: Fields = {
  pool: { type: "Map", description: "Settings of the backend pool.", schema: POOL },
  vip: { type: "Map", description: "The virtual IP that clients connect to.", schema: VIP },
  health_monitor: { type: "Map", description: "Health checks of the nodes.", schema: MONITOR },
  lb_status_timeout: {
    type: "Integer",
    description: "Seconds in which an updated or moved node must pass its health check.",
    default: 300,
  },
};

const ZONED: Fields = {
  ...FIELDS,
  availability_zone: {
    type: "String",
    description: "Host group that runs the load balancers. Default: all hosts.",
  },
};

const FLAVORED: Fields = { ...ZONED, flavor_id: { type: "String", description: "Stored but not used." } };

export const LOAD_BALANCING_POLICY_VERSIONS = [
  { version: "1.0", since: "2016.04", fields: FIELDS },
  { version: "1.1", since: "2018.01", fields: FIELDS },
  { version: "1.2", since: "2020.02", fields: ZONED },
  { version: "1.3", since: "2020.03", fields: FLAVORED },
];
