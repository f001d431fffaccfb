import type { FastifyRequest } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { seesSecrets } from "#agent/api/wire.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { MASK, withoutSecrets } from "#shared/lib/secrets.ts";
import { oneWayWeights } from "#shared/registry/queries/zones.ts";
import type { Configuration } from "#shared/registry/records/config-version.ts";
import type { OpenNode, RegisteredNode, StoredLogin } from "#shared/registry/records/node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The reference's envelope for a success. */
export interface Envelope<T> {
  readonly error: { readonly code: 0; readonly message: "ok" };
  readonly data: T;
  readonly status: true;
}

export function ok<T>(data: T): Envelope<T> {
  return { error: { code: 0, message: "ok" }, data, status: true };
}

/** The answer of a write that has nothing to tell. */
export const DONE = ok({});

/** A registered node as the reference shows it: the zone twice, and no login that was never given. */
export interface WireNode {
  readonly user?: string;
  readonly hostname: string;
  readonly repl_user?: string;
  readonly uri: string;
  readonly zone_id: number;
  readonly name: string;
  readonly cfg: Readonly<Record<string, unknown>>;
  readonly zone: number;
}

export function toWireNode(node: OpenNode): WireNode {
  const { user, hostname, replUser, uri, zoneId, name, cfg } = node;
  return {
    ...(user === undefined ? {} : { user }),
    hostname,
    ...(replUser === undefined ? {} : { repl_user: replUser }),
    uri,
    zone_id: zoneId,
    name,
    cfg,
    zone: zoneId,
  };
}

/** A node as part of a replica set: without its cfg. */
export interface WireReplica {
  readonly hostname: string;
  readonly off: boolean;
  readonly repl_user?: string;
  readonly uri: string;
  readonly master: boolean;
  readonly name: string;
  readonly user?: string;
  readonly zone_id: number;
  readonly zone: number;
}

/** The nodes of a replica set, by their uuids. */
export function toWireReplicas(
  { master, nodes }: ReplicaSet,
  registry: Pick<RegistryState, "nodes">,
  sight: Sight,
): Readonly<Record<string, WireReplica>> {
  const pairs = nodes.flatMap(({ uuid, off }) => {
    const node = registry.nodes.get(uuid);
    return node === undefined ? [] : [[uuid, toWireReplica(sight(node), { off, master: uuid === master })]];
  });
  return Object.fromEntries(pairs) as Record<string, WireReplica>;
}

/** A configuration in the forms of the reference's own answers. */
export function toWireConfiguration(config: Configuration, sight: Sight): object {
  const nodes = new Map(config.nodes.map((node) => [node.uuid, node]));
  return {
    zones: config.zones,
    weights: config.weights,
    nodes: Object.fromEntries(config.nodes.map((node) => [node.uuid, toWireNode(sight(node))])),
    replicasets: Object.fromEntries(
      config.replicaSets.map((set) => [set.uuid, toWireReplicas(set, { nodes }, sight)]),
    ),
    routers: config.routers.map(({ uuid }) => uuid),
    bucket_count: config.shardings[0]?.bucketCount ?? null,
  };
}

function toWireReplica(
  node: OpenNode,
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

/** How a node is shown to somebody. Throws logins_unavailable when that needs a login which cannot be read. */
export type Sight = (node: RegisteredNode) => OpenNode;

/** Logins into databases are no part of what somebody may see who may only read. The names stay. */
export function sightOf(request: FastifyRequest, { logins }: Pick<Queries, "logins">): Sight {
  if (!seesSecrets(request)) return forViewers;
  if (!seesLogins(request)) return masked;
  request.server.accessAudit.secretRead(request);
  return logins.open;
}

/** An administrator without a use for passwords says so by `?logins=masked`. Options stay whole then: the command line writes them back. */
function seesLogins({ query }: FastifyRequest): boolean {
  return (query as { readonly logins?: unknown }).logins !== "masked";
}

function forViewers(node: RegisteredNode): OpenNode {
  return { ...masked(node), cfg: withoutSecrets(node.cfg) };
}

export function masked(node: RegisteredNode): OpenNode {
  const { user, replUser, ...rest } = node;
  return {
    ...rest,
    ...(user === undefined ? {} : { user: maskedLogin(user) }),
    ...(replUser === undefined ? {} : { replUser: maskedLogin(replUser) }),
  };
}

/** `name:password`, the name alone, or a password alone. */
function maskedLogin(login: StoredLogin): string {
  if (typeof login === "object") return login.name === undefined ? MASK : `${login.name}:${MASK}`;
  const colon = login.indexOf(":");
  return colon === -1 ? MASK : `${login.slice(0, colon)}:${MASK}`;
}

/** What is allowed and yet mostly a slip. */
export function warningsOf(weights: Configuration["weights"]): readonly string[] {
  return oneWayWeights(weights).map(
    ([from, to]) => `zone ${from} has a weight to zone ${to}, and zone ${to} none to zone ${from}`,
  );
}

/** A zone id from a path: plain decimal. Anything else names no zone; the reference knows no other error there. */
export function toZoneId(text: string): number {
  if (!/^[1-9]\d{0,14}$/.test(text)) throw new AppError("zone_not_found", { zone: text });
  return Number(text);
}
