import { Type, type Static } from "typebox";
import { IsIPv4, IsIPv6 } from "typebox/format";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { rackRule } from "#shared/cluster/bootstrap/validate-request.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { HOST_ADDRESSES_MAX } from "#shared/lib/limits.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { NotAcceptable } from "./errors.ts";
import { READ_NODES, WRITE, defineRoutes } from "./route-access.ts";
import { factsOf, HOST_FIELDS, toHostFields } from "./host-facts.ts";
import { livenessOf, NODE_STATUS } from "./member-liveness.ts";
import { omitUnset } from "./bootstrap-request.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { databaseOfReplica } from "#shared/registry/queries/databases.ts";

/** Redis Enterprise's default for `max_listeners` and `max_redis_servers`. */
const SERVERS_DEFAULT = 100;
const UNLIMITED = -1;

/** The fields of Redis Enterprise's node object that apply to Muster. Sizes are in bytes. */
export const NodeView = Type.Object({
  uid: Type.Integer(),
  status: NODE_STATUS,
  addr: Type.String(),
  external_addr: Type.Array(Type.String()),
  accept_servers: Type.Boolean(),
  rack_id: Type.String(),
  second_rack_id: Type.String(),
  software_version: Type.String(),
  use_internal_ipv6: Type.Boolean(),
  bigstore_enabled: Type.Boolean(),
  bigstore_driver: Type.Optional(Type.String()),
  max_listeners: Type.Integer(),
  max_redis_servers: Type.Integer(),
  max_redis_forks: Type.Integer(),
  max_slave_full_syncs: Type.Integer(),
  ...HOST_FIELDS,
  /** Each primary or replica counts as one shard; shards have no ids. */
  shard_count: Type.Integer(),
  ram_shard_count: Type.Integer(),
  flash_shard_count: Type.Integer(),
  shard_list: Type.Array(Type.Integer()),
});

export const NodePath = Type.Object({ uid: Type.String() });

const Address = Type.String({ minLength: 1, maxLength: 256 });
const CountLimit = Type.Integer({ minimum: 0, maximum: 65_535 });

/** Changeable node settings. Other fields are ignored. */
const NodeBody = Type.Partial(
  Type.Object({
    addr: Address,
    external_addr: Type.Array(Address, { maxItems: HOST_ADDRESSES_MAX }),
    accept_servers: Type.Boolean(),
    max_listeners: CountLimit,
    max_redis_servers: CountLimit,
    rack_id: Type.String({ maxLength: 4096 }),
    second_rack_id: Type.String({ maxLength: 4096 }),
    recovery_path: Type.String({ maxLength: 4096 }),
  }),
);

/** Exposes cluster members as Redis Enterprise nodes. */
export const nodeRoutes = defineRoutes("Nodes", (route, { commands, queries }) => {
  route("GET /v1/nodes", READ_NODES, { response: { 200: Type.Array(NodeView) } })
    .describe("listNodes", "List nodes")
    .handle(async () => membersByUid(queries.registry).map((member) => toNode(queries, member)));

  const one = { params: NodePath, response: { 200: NodeView } };
  route("GET /v1/nodes/:uid", READ_NODES, one)
    .describe("getNode", "Get a node")
    .handle(async ({ params }) => toNode(queries, memberOf(queries, params.uid)));

  route("PUT /v1/nodes/:uid", WRITE, { ...one, body: NodeBody })
    .describe("changeNode", "Change a node")
    .about("`rack_id` can be set only once. `addr` can be changed while the node is down.")
    .handle(async (request) => {
      const { uid } = request.params;
      const { addr, external_addr, accept_servers, max_listeners, max_redis_servers, ...racks } =
        request.body;
      const member = memberOf(queries, uid);
      const { rack_id, second_rack_id } = omitUnset({
        rack_id: racks.rack_id,
        second_rack_id: racks.second_rack_id,
      });
      checkAddresses({ addr: addr === undefined ? [] : [addr], external_addr: external_addr ?? [] });
      checkRack("rack_id", rack_id);
      checkRack("second_rack_id", second_rack_id);
      const isChanged = addr !== undefined && addr !== member.addr;
      if (
        isChanged &&
        livenessOf(queries, member) !== "down" &&
        !isAddressCorrection(queries, member, addr)
      ) {
        const rule = `cannot be changed while node ${uid} is online; stop its agent first (not needed to correct a wrong address to one that the node already has)`;
        throw new NotAcceptable("node_not_offline", { field: "addr", rule });
      }
      const changes = omitUnset({
        addr,
        external_addrs: external_addr,
        accept_servers,
        max_listeners,
        max_redis_servers,
        rack_id,
        second_rack_id,
      });
      const command = { type: "member.configure", peer: member.peer, ...changes } as const;
      await commands.submit(command, writeContext(request));
      return toNode(queries, memberOf(queries, uid));
    });
});

/** Returns whether the node owns the new address but not the recorded one, which was misset while it was down. */
function isAddressCorrection(queries: Queries, { peer, addr }: Member, to: string): boolean {
  const own = factsOf(queries, peer)?.static.addresses.map(({ address }) => address) ?? [];
  return !own.includes(addr) && own.includes(to);
}

/** The member with this uid. Throws member_not_found, which is `node_not_found` on the wire. */
export function memberOf({ registry }: Queries, uid: string): Member {
  const found = [...registry.members.values()].find((member) => String(member.uid) === uid);
  if (found === undefined) throw new AppError("member_not_found", { peer: `node ${uid}` });
  return found;
}

function checkAddresses(fields: Readonly<Record<string, readonly string[]>>): void {
  for (const [field, addresses] of Object.entries(fields)) {
    if (addresses.every((address) => IsIPv4(address) || IsIPv6(address))) continue;
    throw new AppError("bad_request", { field, rule: "must be an IPv4 or IPv6 address, without a port" });
  }
}

function checkRack(field: string, rack: string | undefined): void {
  const rule = rack === undefined ? null : rackRule(rack);
  if (rule !== null) throw new AppError("bad_request", { field, rule });
}

function toNode(queries: Queries, member: Member): Static<typeof NodeView> {
  const host = toHostFields(factsOf(queries, member.peer));
  const shards = (member.engines ?? []).filter(
    ({ uuid, engine }) =>
      ENGINES[engine].servesRedisTools && databaseOfReplica(queries.registry, uuid) !== undefined,
  );
  return {
    uid: member.uid,
    status: livenessOf(queries, member),
    addr: member.addr,
    external_addr: member.external_addrs,
    accept_servers: member.accept_servers ?? true,
    rack_id: member.rack_id ?? "",
    second_rack_id: member.second_rack_id ?? "",
    software_version: member.software_version,
    use_internal_ipv6: member.use_internal_ipv6 ?? false,
    bigstore_enabled: member.bigstore_enabled ?? false,
    ...omitUnset({ bigstore_driver: member.bigstore_driver, total_memory: member.memory_bytes }),
    max_listeners: member.max_listeners ?? SERVERS_DEFAULT,
    max_redis_servers: member.max_redis_servers ?? SERVERS_DEFAULT,
    max_redis_forks: UNLIMITED,
    max_slave_full_syncs: UNLIMITED,
    ...host,
    shard_count: shards.length,
    ram_shard_count: shards.length,
    flash_shard_count: 0,
    shard_list: [],
  };
}
