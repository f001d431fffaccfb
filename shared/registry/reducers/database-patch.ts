import { Type, type Static } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { EncryptedLogin, LOGIN_FIELDS, type RegisteredNode } from "#shared/registry/records/database-node.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { NodeCfg, Uri } from "./database-node.ts";
import { SetSettings } from "./replica-set.ts";

/** The logins of one replica, encrypted for it. */
const EncryptedLogins = Type.Object({
  uuid: Uuid,
  user: Type.Optional(EncryptedLogin),
  replUser: Type.Optional(EncryptedLogin),
  extraLogins: Type.Optional(EncryptedLogin),
});

/** A change of one database. An absent field keeps its value. */
export const DatabasePatch = Type.Object({
  uuid: Uuid,
  ...SetSettings,
  /** Engine options for every replica. Null resets one. */
  options: Type.Optional(NodeCfg),
  /**
   * All replicas, in order. Creates a database that does not exist; an empty list deletes it. A replica with a `uri` is
   * registered, and starts with the options of the others.
   */
  replicas: Type.Optional(
    Type.Array(Type.Object({ uuid: Uuid, uri: Type.Optional(Uri) }), { maxItems: REPLICA_SET_NODES_MAX }),
  ),
  logins: Type.Optional(Type.Array(EncryptedLogins, { maxItems: REPLICA_SET_NODES_MAX })),
});
export type DatabasePatch = Readonly<Static<typeof DatabasePatch>>;

type Cfg = RegisteredNode["cfg"];

export function withOptions(cfg: Cfg, options: Cfg): Cfg {
  // Redis option names are case-insensitive.
  const named = new Set(Object.keys(options).map((name) => name.toLowerCase()));
  const unchanged = Object.entries(cfg).filter(([name]) => !named.has(name.toLowerCase()));
  return Object.fromEntries([...unchanged, ...Object.entries(options).filter(([, value]) => value !== null)]);
}

/** Returns a node with the patch's options and its own logins; the same record if the patch has neither. */
export function patchNode(node: RegisteredNode, { options, logins = [] }: DatabasePatch): RegisteredNode {
  const own = logins.find(({ uuid }) => uuid === node.uuid);
  if (options === undefined && own === undefined) return node;
  const patched = { ...node, cfg: withOptions(node.cfg, options ?? {}) };
  for (const field of LOGIN_FIELDS) if (own?.[field] !== undefined) patched[field] = own[field];
  // Agents must serve the same bytes whether they applied the command or loaded a snapshot.
  return JSON.parse(canonicalJson(patched)) as RegisteredNode;
}
