import type { FastifyRequest } from "fastify";
import type { Static } from "typebox";

import {
  AnyObject,
  described,
  each,
  Flag,
  Integer,
  object,
  orNull,
  Text,
  Texts,
} from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { canSeeSecrets } from "#agent/api/http/caller-context.ts";
import { ZoneList, ZoneWeights } from "#shared/contract/tarantool-orchestrator.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { MASK, withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { oneWayWeights } from "#shared/registry/queries/zones.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { DecryptedNode, RegisteredNode, StoredLogin } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { byUuid } from "./operation-docs.ts";
import { CONFIG_PROGRESS } from "./database-node-health.ts";
import { shownOptions } from "./native-only-databases.ts";

export interface Envelope<T> {
  readonly error: { readonly code: 0; readonly message: "ok" };
  readonly data: T;
  readonly status: true;
}

export const NODE_FIELDS = { ...each("hostname name uri", Text), ...each("zone_id zone", Integer) };
export const LOGINS = each(
  "user repl_user",
  described(Text, "`login:password`; only administrators see the password."),
);

export const NodeView = object({ ...NODE_FIELDS, cfg: AnyObject }, { ...LOGINS, ...CONFIG_PROGRESS });
export const ReplicaView = object({ ...NODE_FIELDS, ...each("master off", Flag) }, LOGINS);
export const ConfigurationView = object(
  {
    ...each("version created_at_ms", Integer),
    zones: ZoneList,
    weights: ZoneWeights,
    nodes: byUuid(NodeView),
    replicasets: byUuid(byUuid(ReplicaView)),
    routers: Texts,
    bucket_count: orNull(Integer),
  },
  {
    restores: described(
      Integer,
      "For a version created by a rollback, the topology version that was restored.",
    ),
  },
);

export function ok<T>(data: T): Envelope<T> {
  return { error: { code: 0, message: "ok" }, data, status: true };
}

export const DONE = ok({});

/** A registered node in API format. The zone appears under two keys, and unset logins are omitted. */
export type WireNode = Static<typeof NodeView>;
type WireReplica = Static<typeof ReplicaView>;

export function toWireNode(node: DecryptedNode): WireNode {
  const { user, hostname, replUser, uri, zoneId, name, cfg } = node;
  return {
    ...(user === undefined ? {} : { user }),
    hostname,
    ...(replUser === undefined ? {} : { repl_user: replUser }),
    uri,
    zone_id: zoneId,
    name,
    cfg: shownOptions(cfg),
    zone: zoneId,
  };
}

export function toWireReplicas(
  { master, nodes }: ReplicaSet,
  registry: Pick<RegistryState, "nodes">,
  viewNode: NodeViewer,
): Readonly<Record<string, WireReplica>> {
  const pairs = nodes.flatMap(({ uuid, off }) => {
    const node = registry.nodes.get(uuid);
    return node === undefined
      ? []
      : [[uuid, toWireReplica(viewNode(node), { off, master: uuid === master })]];
  });
  return Object.fromEntries(pairs) as Record<string, WireReplica>;
}

export function toWireConfiguration(config: Configuration, viewNode: NodeViewer): object {
  const nodes = new Map(config.nodes.map((node) => [node.uuid, node]));
  return {
    zones: config.zones,
    weights: config.weights,
    nodes: Object.fromEntries(config.nodes.map((node) => [node.uuid, toWireNode(viewNode(node))])),
    replicasets: Object.fromEntries(
      config.replicaSets.map((set) => [set.uuid, toWireReplicas(set, { nodes }, viewNode)]),
    ),
    routers: config.routers.map(({ uuid }) => uuid),
    bucket_count: config.shardings[0]?.bucketCount ?? null,
  };
}

function toWireReplica(
  node: DecryptedNode,
  { off, master }: { readonly off: boolean; readonly master: boolean },
): WireReplica {
  const { hostname, repl_user, uri, name, user, zone_id, zone } = toWireNode(node);
  return {
    hostname,
    off,
    ...(repl_user === undefined ? {} : { repl_user }),
    uri,
    master,
    name,
    ...(user === undefined ? {} : { user }),
    zone_id,
    zone,
  };
}

/** Decrypts or masks a node's secrets for a caller. Throws `logins_unavailable` if decryption fails. */
export type NodeViewer = (node: RegisteredNode) => DecryptedNode;

/** Selects the caller's view of nodes. Read-only users see database user names but no passwords. */
export function nodeViewerFor(request: FastifyRequest, { logins }: Pick<Queries, "logins">): NodeViewer {
  if (!canSeeSecrets(request)) return forViewers;
  if (!seesLogins(request)) return maskLogins;
  request.server.accessAudit.secretRead(request);
  return logins.open;
}

/** Administrators can mask passwords with `?logins=masked`. Options stay unmasked: the CLI writes them back. */
function seesLogins({ query }: FastifyRequest): boolean {
  return (query as { readonly logins?: unknown }).logins !== "masked";
}

function forViewers(node: RegisteredNode): DecryptedNode {
  return { ...maskLogins(node), cfg: withoutSecrets(node.cfg) };
}

export function maskLogins(node: RegisteredNode): DecryptedNode {
  const { user, replUser, extraLogins: _, ...rest } = node;
  return {
    ...rest,
    ...(user === undefined ? {} : { user: maskedLogin(user) }),
    ...(replUser === undefined ? {} : { replUser: maskedLogin(replUser) }),
  };
}

/** Masks the password of `name:password`. A login without a colon may be a password and is fully masked. */
function maskedLogin(login: StoredLogin): string {
  if (typeof login === "object") return login.name === undefined ? MASK : `${login.name}:${MASK}`;
  const colon = login.indexOf(":");
  return colon === -1 ? MASK : `${login.slice(0, colon)}:${MASK}`;
}

/** Warns about one-way zone weights, which are valid but usually a mistake. */
export function warningsOf(weights: Configuration["weights"]): readonly string[] {
  return oneWayWeights(weights).map(
    ([from, to]) => `zone ${from} has a weight to zone ${to}, but zone ${to} has no weight to zone ${from}`,
  );
}

/** Parses a decimal zone id. Anything else is `zone_not_found`, the only error the API defines here. */
export function toZoneId(text: string): number {
  if (!/^[1-9]\d{0,14}$/.test(text)) throw new AppError("zone_not_found", { zone: text });
  return Number(text);
}
