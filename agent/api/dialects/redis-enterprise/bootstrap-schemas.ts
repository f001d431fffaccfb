import { Type, type Static } from "typebox";

import { BOOTSTRAP_ACTIONS } from "#shared/cluster/bootstrap/state-machine.ts";
import {
  BOOTSTRAP_RETRIES_MAX,
  HOST_ADDRESSES_MAX,
  JOIN_NODES_MAX,
  NODE_SERVERS_MAX,
  PASSWORD_CHARS_MAX,
  TOKEN_CHARS_MAX,
} from "#shared/lib/limits.ts";
import { RecoveryStore } from "#shared/model/registry-backups.ts";
import {
  CERTIFICATE_CHARS_MAX,
  DNS_SUFFIXES_MAX,
  LICENSE_CHARS_MAX,
  USER_NAME_CHARS_MAX,
} from "#shared/registry/limits.ts";

const MODULES_MAX = 64;
/** A loose bound for strings such as rack ids; the domain layer validates them further. */
const TEXT_CHARS_MAX = 4096;

const Text = Type.String({ maxLength: TEXT_CHARS_MAX });
const Flag = Type.Boolean();
const Address = Type.String({ maxLength: 260 });
const Pem = Type.String({ maxLength: CERTIFICATE_CHARS_MAX });
const CountLimit = Type.Integer({ minimum: 0, maximum: NODE_SERVERS_MAX });
/** The port of a Redis Enterprise service that Muster does not run. */
const ServicePort = Type.Integer({ minimum: 1024, maximum: 65_535 });

/** An enum that also accepts the empty string as unset. */
const EnumOrEmpty = <const W extends readonly string[]>(words: W) =>
  Type.Unsafe<W[number] | "">(Type.Union([Type.Enum([...words]), Type.Literal("")]));

const PartialObject = <P extends Type.TProperties>(properties: P) => Type.Partial(Type.Object(properties));

const ProxyPolicy = EnumOrEmpty(["single", "all-master-shards", "all-nodes"]);

const Cluster = PartialObject({
  name: Text,
  /** Addresses of nodes to join: a list, or one string as in Redis Enterprise's docs on certificates. */
  nodes: Type.Union([Address, Type.Array(Address, { maxItems: JOIN_NODES_MAX })]),
  wait_command: Flag,
  /** An undocumented location of `rack_aware`; see `isRackAware`. */
  rack_aware: Type.Unknown(),
});

const Credentials = PartialObject({
  username: Type.String({ maxLength: USER_NAME_CHARS_MAX }),
  password: Type.String({ maxLength: PASSWORD_CHARS_MAX }),
  /** Muster extension: a join token. */
  token: Type.String({ maxLength: TOKEN_CHARS_MAX }),
  client_cert: Pem,
  client_key: Pem,
  trusted_ca: Pem,
});

const Identity = PartialObject({
  uid: Type.Integer({ minimum: 1 }),
  name: Type.String({ maxLength: 253 }),
  addr: Address,
  external_addr: Type.Array(Address, { maxItems: HOST_ADDRESSES_MAX }),
  rack_id: Text,
  second_rack_id: Text,
  override_rack_id: Flag,
  accept_servers: Flag,
  use_internal_ipv6: Flag,
});

const Node = PartialObject({
  identity: Identity,
  limits: PartialObject({ max_listeners: CountLimit, max_redis_servers: CountLimit }),
  paths: PartialObject({
    persistent_path: Text,
    ephemeral_path: Text,
    bigstore_path: Text,
    ccs_persistent_path: Text,
  }),
  bigstore_enabled: Flag,
  bigstore_driver: EnumOrEmpty(["rocksdb", "speedb"]),
});

const Policy = PartialObject({
  rack_aware: Flag,
  default_shards_placement: EnumOrEmpty(["dense", "sparse"]),
  default_sharded_proxy_policy: ProxyPolicy,
  default_non_sharded_proxy_policy: ProxyPolicy,
  default_fork_evict_ram: Flag,
  shards_overbooking: Flag,
});

export const DnsSuffixBody = Type.Object({
  name: Type.String({ minLength: 1, maxLength: 253 }),
  cluster_default: Type.Optional(Flag),
  use_aaaa_ns: Type.Optional(Flag),
  use_internal_addr: Type.Optional(Flag),
  slaves: Type.Optional(
    Type.Array(Type.String({ minLength: 1, maxLength: 253 }), { maxItems: DNS_SUFFIXES_MAX }),
  ),
});

const Module = PartialObject({
  name: Text,
  location: PartialObject({
    location_type: EnumOrEmpty(["http", "https"]),
    url: Text,
    credentials: PartialObject({
      username: Type.String({ maxLength: USER_NAME_CHARS_MAX }),
      password: Type.String({ maxLength: PASSWORD_CHARS_MAX }),
    }),
  }),
});

/**
 * Body of `POST /v1/bootstrap/{action}` and its validation route, for all Redis Enterprise versions. docs/reference/api/redis.md
 * lists each field's effect. Unknown fields are allowed: real clients send many.
 */
export const BootstrapBody = PartialObject({
  action: EnumOrEmpty(BOOTSTRAP_ACTIONS),
  cluster: Cluster,
  credentials: Credentials,
  node: Node,
  policy: Policy,
  dns_suffixes: Type.Array(DnsSuffixBody, { maxItems: DNS_SUFFIXES_MAX }),
  license: Type.String({ maxLength: LICENSE_CHARS_MAX }),
  recovery_filename: Text,
  /** Muster extension. */
  recovery_store: RecoveryStore,
  /** Muster extension. */
  rehearsal: Type.Boolean(),
  required_version: Type.String({ maxLength: 64 }),
  max_retries: Type.Integer({ minimum: 0, maximum: BOOTSTRAP_RETRIES_MAX }),
  /** Maximum delay between bootstrap attempts, in seconds. */
  retry_time: Type.Integer({ minimum: 0, maximum: 3600 }),
  cnm_https_port: Type.Integer({ minimum: 1, maximum: 65_535 }),

  // The following bootstrap fields are validated but ignored: Muster lacks these features.
  crdb_coordinator_port: ServicePort,
  envoy_admin_port: ServicePort,
  envoy_mgmt_server_port: ServicePort,
  gossip_envoy_admin_port: ServicePort,
  user_defined_modules: Type.Array(Module, { maxItems: MODULES_MAX }),
  witness_disk: Type.Record(Type.String(), Type.Unknown()),
});
export type BootstrapBody = Static<typeof BootstrapBody>;
