import { Type } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { LOGIN_CHARS_MAX, NODES_MAX, NODE_CFG_BYTES_MAX } from "#shared/registry/limits.ts";
import { detectedNode } from "#shared/registry/queries/database-nodes.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { EncryptedLogin, type RegisteredNode } from "#shared/registry/records/database-node.ts";
import { done, refuse, recordSet, recordDeleted } from "./result-types.ts";
import { rule } from "./define-command.ts";
import { setOfNode } from "#shared/registry/queries/staged-configuration.ts";

type Cfg = RegisteredNode["cfg"];

/** Engine options, such as Tarantool's `box.cfg`. The encoded size is limited to `NODE_CFG_BYTES_MAX`. */
export const NodeCfg = Type.Record(Type.String(), Type.Unknown());
const Login = Type.String({ maxLength: LOGIN_CHARS_MAX });
export const Uri = Type.String({ minLength: 1, maxLength: 512 });

/** Replaces `user` or `repl_user` with a login encrypted by the agent that received the request. */
const encryptedLogin = () => Type.Optional(EncryptedLogin);

const Registration = {
  uuid: Uuid,
  zone_id: Type.Integer(),
  uri: Uri,
  user: Type.Optional(Login),
  repl_user: Type.Optional(Login),
  sealed_user: encryptedLogin(),
  sealed_repl_user: encryptedLogin(),
  extra_logins: Type.Optional(EncryptedLogin),
  cfg: NodeCfg,
};
const Update = {
  ...Registration,
  zone_id: Type.Optional(Type.Integer()),
  uri: Type.Optional(Uri),
  cfg: Type.Optional(NodeCfg),
};

/**
 * Registers a detected agent or declared database (Orchestrator API reference). Hostname and name come from the member
 * record.
 */
const registerNode = rule(Registration, (state, command) => {
  const { uuid, uri, zone_id, extra_logins: extraLogins } = command;
  const { sealed_user: user = command.user, sealed_repl_user: replUser = command.repl_user } = command;
  const detected = detectedNode(state, uuid);
  if (detected === undefined) return refuse("node_not_discovered", { node: uuid });
  if (state.nodes.has(uuid)) return refuse("node_already_registered", { node: uuid });
  if (!state.zones.has(zone_id)) return refuse("zone_not_found", { zone: String(zone_id) });
  if (state.nodes.size >= NODES_MAX) return refuse("limit_reached", { what: "nodes", limit: NODES_MAX });
  const cfg = canonicalCfg(command.cfg);
  if (cfg === null) return CFG_TOO_LARGE;
  // Keep the keys sorted, as in a snapshot, so this record and its updates take the `canonicalJson` fast path.
  state.nodes.set(uuid, {
    cfg,
    ...(extraLogins === undefined ? {} : { extraLogins }),
    hostname: detected.hostname,
    name: detected.name,
    ...(replUser === undefined ? {} : { replUser }),
    uri,
    ...(user === undefined ? {} : { user }),
    uuid,
    zoneId: zone_id,
  });
  return done([recordSet("nodes", uuid)]);
});

/** Updates the given fields of a node (Orchestrator API reference, PUT); `cfg` is replaced as a whole. */
const updateNode = rule(Update, (state, command) => {
  const { uuid, uri, zone_id, extra_logins: extraLogins } = command;
  const { sealed_user: user = command.user, sealed_repl_user: replUser = command.repl_user } = command;
  const existing = state.nodes.get(uuid);
  if (existing === undefined) return refuse("node_not_registered", { node: uuid });
  if (zone_id !== undefined && !state.zones.has(zone_id)) {
    return refuse("zone_not_found", { zone: String(zone_id) });
  }
  const cfg = command.cfg === undefined ? existing.cfg : canonicalCfg(command.cfg);
  if (cfg === null) return CFG_TOO_LARGE;
  state.nodes.set(uuid, {
    ...existing,
    zoneId: zone_id ?? existing.zoneId,
    uri: uri ?? existing.uri,
    ...(user === undefined ? {} : { user }),
    ...(replUser === undefined ? {} : { replUser }),
    ...(extraLogins === undefined ? {} : { extraLogins }),
    cfg,
  });
  return done([recordSet("nodes", uuid)]);
});

/**
 * Unregisters a node and removes its router role; rejected if it is in a replica set. The node counts as detected again
 * while its host is a member.
 */
const unregisterNode = rule({ uuid: Uuid }, (state, { uuid }) => {
  if (!state.nodes.has(uuid)) return refuse("node_not_registered", { node: uuid });
  const replicaset = setOfNode(state, uuid)?.uuid;
  if (replicaset !== undefined) return refuse("node_in_use", { node: uuid, replicaset });
  state.nodes.delete(uuid);
  const gone = recordDeleted("nodes", uuid);
  return done(state.routers.delete(uuid) ? [gone, recordDeleted("routers", uuid)] : [gone]);
});

export const CFG_TOO_LARGE = refuse("too_large", { what: "cfg", limit_bytes: NODE_CFG_BYTES_MAX });

/**
 * Returns `cfg` after a canonical JSON round trip, or null if too large. Agents thus serve the same bytes whether they
 * applied the command or loaded a snapshot (key order, -0, out-of-range numbers).
 */
export function canonicalCfg(cfg: Cfg): Cfg | null {
  const text = canonicalJson(cfg);
  // A UTF-16 code unit takes at most three UTF-8 bytes, so most strings need no exact count.
  const mayBeTooLarge = text.length * 3 > NODE_CFG_BYTES_MAX;
  if (mayBeTooLarge && new TextEncoder().encode(text).byteLength > NODE_CFG_BYTES_MAX) return null;
  return JSON.parse(text) as Cfg;
}

export const nodeRules = {
  "node.register": registerNode,
  "node.update": updateNode,
  "node.unregister": unregisterNode,
};
