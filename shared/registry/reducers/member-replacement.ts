import { instanceName } from "#shared/registry/queries/database-nodes.ts";
import type { Member } from "#shared/registry/records/member.ts";
import {
  LOGIN_FIELDS,
  type LoginField,
  type RegisteredNode,
  type EncryptedLogin,
} from "#shared/registry/records/database-node.ts";
import { recordSet, recordDeleted, type Touched } from "./result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { setOfNode } from "#shared/registry/queries/staged-configuration.ts";

/**
 * Prepares a member's replacement: tombstones its peer ID and transfers its registered nodes to the new host. The
 * caller inserts the new record with the same uid.
 */
export function vacateMemberSlot(
  state: RegistryState,
  replaced: Member,
  to: { readonly uuid: string; readonly name: string },
  index: number,
): Touched[] {
  state.members.delete(replaced.peer);
  state.tombstones.set(replaced.peer, index);
  return [
    recordDeleted("members", replaced.peer),
    ...moveRegistration(state, replaced.uuid, to),
    ...renameEngines(state, replaced, to.name),
  ];
}

/** Moves a node registration to the new host's UUID and name, unless that host is already registered. */
function moveRegistration(
  state: RegistryState,
  from: string,
  { uuid, name }: { readonly uuid: string; readonly name: string },
): Touched[] {
  const node = state.nodes.get(from);
  if (node === undefined || (from !== uuid && state.nodes.has(uuid))) return [];
  state.nodes.delete(from);
  const moved = from === uuid ? node : { ...node, ...movedLogins(node) };
  state.nodes.set(uuid, { ...moved, uuid, hostname: name, name: instanceName(name) });
  const set = recordSet("nodes", uuid);
  if (from === uuid) return [set];
  return [recordDeleted("nodes", from), set, ...moveRoles(state, from, uuid)];
}

export function renameNodes(state: RegistryState, host: Member, hostname: string): Touched[] {
  const own = { name: instanceName(hostname) };
  return [
    ...renameNode(state, host, host.uuid, { hostname, ...own }),
    ...renameEngines(state, host, hostname),
  ];
}

function renameEngines(state: RegistryState, host: Member, hostname: string): Touched[] {
  return (host.engines ?? []).flatMap(({ uuid }) => renameNode(state, host, uuid, { hostname }));
}

function renameNode(
  state: RegistryState,
  { name: before }: Member,
  uuid: string,
  changes: Partial<RegisteredNode>,
): Touched[] {
  const node = state.nodes.get(uuid);
  if (node?.hostname !== before || changes.hostname === before) return [];
  state.nodes.set(uuid, { ...node, ...changes });
  return [recordSet("nodes", uuid)];
}

/** Encrypted logins are bound to their original node, so its UUID is stored with them when they move. */
export function movedLogins(node: Pick<RegisteredNode, "uuid" | LoginField>): {
  [F in LoginField]?: EncryptedLogin;
} {
  const moved: { [F in LoginField]?: EncryptedLogin } = {};
  for (const field of LOGIN_FIELDS) {
    const login = node[field];
    if (typeof login !== "object") continue;
    const { name, node: encryptedFor = node.uuid, sealed: encrypted } = login;
    moved[field] = { ...(name === undefined ? {} : { name }), node: encryptedFor, sealed: encrypted };
  }
  return moved;
}

/** Replaces a node's UUID in its replica set and in the routers. */
function moveRoles(state: RegistryState, from: string, to: string): Touched[] {
  const touched: Touched[] = [];
  const set = setOfNode(state, from);
  if (set !== undefined) {
    const moved = (uuid: string): string => (uuid === from ? to : uuid);
    const nodes = set.nodes.map((node) => ({ ...node, uuid: moved(node.uuid) }));
    state.replicaSets.set(set.uuid, { ...set, master: moved(set.master), nodes });
    touched.push(recordSet("replicaSets", set.uuid));
  }
  if (state.routers.delete(from)) {
    state.routers.set(to, { uuid: to });
    touched.push(recordDeleted("routers", from), recordSet("routers", to));
  }
  return touched;
}
