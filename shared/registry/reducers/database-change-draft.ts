import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { hasNode } from "#shared/registry/queries/replica-sets.ts";
import { LOGIN_FIELDS, type RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { Zone } from "#shared/registry/records/zone.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { patchNode, type DatabasePatch } from "./database-patch.ts";
import { movedLogins } from "./member-replacement.ts";
import { withSettings } from "./replica-set.ts";
import { recordDeleted, recordSet, type Touched } from "./result-types.ts";
import { setOfNode, zonesById } from "#shared/registry/queries/staged-configuration.ts";

// Copies a published change of a database into the orchestrator's draft. The next `config.apply` then keeps that change,
// and still publishes all that was staged for other fields.

/** A change of a database, and its result in the next version. */
export interface AppliedChange {
  readonly patch: DatabasePatch;
  readonly promoted: string | undefined;
  /** Undefined if the change creates the database. */
  readonly before: ReplicaSet | undefined;
  /** Undefined if the change deletes the database. */
  readonly after: ReplicaSet | undefined;
  readonly nodes: readonly RegisteredNode[];
  /** The replica, as it was, whose options new replicas start with. */
  readonly model: RegisteredNode | undefined;
  /** The zone of new replicas. */
  readonly zone: Zone;
}

export interface DraftChange {
  readonly uuid: string;
  /** Undefined if the draft has no such set from now on. */
  readonly set: ReplicaSet | undefined;
  readonly nodes: readonly RegisteredNode[];
  readonly unregistered: readonly string[];
  /** The zone for nodes whose own the draft lacks. */
  readonly zone: Zone;
}

export function draftAfter(state: RegistryState, change: AppliedChange): DraftChange {
  const { patch, before, after } = change;
  const set = before === undefined ? after : draftedSetAfter(state, change);
  const isOwn = (node: string): boolean => !isInOtherSet(state, node, patch.uuid);
  const replicas = new Set([after, set].flatMap((one) => one?.nodes.map(({ uuid }) => uuid) ?? []));
  const nodes = [...replicas].filter(isOwn).flatMap((uuid) => {
    const drafted = state.nodes.get(uuid);
    const published = change.nodes.find((node) => node.uuid === uuid);
    if (drafted === undefined) {
      const isNeeded = published !== undefined && (hasNode(set, uuid) || !hasNode(before, uuid));
      return isNeeded ? withStagedChanges(state, published, change) : [];
    }
    const patched = patchNode(drafted, published === undefined ? withModelLogins(change, uuid) : patch);
    return patched === drafted ? [] : patched;
  });
  const left = (before?.nodes ?? []).map(({ uuid }) => uuid).filter((node) => !hasNode(after, node));
  const unregistered = left.filter((node) => state.nodes.has(node) && isOwn(node));
  return { uuid: patch.uuid, set, nodes, unregistered, zone: zonesById(state)[0] ?? change.zone };
}

export function storeDraft(
  state: RegistryState,
  { uuid, set, nodes, unregistered, zone }: DraftChange,
): Touched[] {
  const touched: Touched[] = [];
  if (nodes.length > 0 && !state.zones.has(zone.id)) {
    state.zones.set(zone.id, zone);
    touched.push(recordSet("zones", String(zone.id)));
  }
  for (const node of nodes) {
    state.nodes.set(node.uuid, state.zones.has(node.zoneId) ? node : { ...node, zoneId: zone.id });
    touched.push(recordSet("nodes", node.uuid));
  }
  if (set !== undefined) {
    state.replicaSets.set(uuid, set);
    touched.push(recordSet("replicaSets", uuid));
  } else if (state.replicaSets.delete(uuid)) touched.push(recordDeleted("replicaSets", uuid));
  for (const node of unregistered) {
    state.nodes.delete(node);
    touched.push(recordDeleted("nodes", node));
    if (state.routers.delete(node)) touched.push(recordDeleted("routers", node));
  }
  return touched;
}

/** Returns the drafted set with the change's settings, and with the replicas that the change adds or removes. */
function draftedSetAfter(
  state: RegistryState,
  { patch, promoted, before, after }: AppliedChange,
): ReplicaSet | undefined {
  const drafted = state.replicaSets.get(patch.uuid);
  if (drafted === undefined || before === undefined || after === undefined) return undefined;
  const orderOf = ({ nodes }: ReplicaSet): string[] => nodes.map(({ uuid }) => uuid);
  const stays = (node: string): boolean => hasNode(after, node) || !hasNode(before, node);
  const joined = orderOf(after).filter((node) => !hasNode(before, node));
  const isUnchanged = canonicalJson(orderOf(drafted)) === canonicalJson(orderOf(before));
  const replicas = isUnchanged ? orderOf(after) : [...orderOf(drafted).filter(stays), ...joined];
  const isOff = (node: string): boolean =>
    node !== promoted && drafted.nodes.some(({ uuid, off }) => uuid === node && off);
  const enabled = replicas.filter((node) => !isOff(node));
  // If the change removes every replica that the draft has enabled, the draft gets the primary back.
  const master =
    [promoted, drafted.master, after.master].find((node) => enabled.includes(node ?? "")) ??
    enabled[0] ??
    after.master;
  if (isInOtherSet(state, master, patch.uuid)) return undefined;
  const nodes = [...new Set([...replicas, master])].map((uuid) => ({
    uuid,
    off: uuid !== master && isOff(uuid),
  }));
  return withSettings({ ...drafted, master, nodes }, patch);
}

/** A new replica gets the options and logins that are staged for its model, which may be the replica that it replaces. */
function withStagedChanges(
  state: RegistryState,
  node: RegisteredNode,
  { patch, model }: AppliedChange,
): RegisteredNode {
  const drafted = state.nodes.get(model?.uuid ?? "");
  if (model === undefined || drafted === undefined || isInOtherSet(state, model.uuid, patch.uuid))
    return node;
  const moved = { ...drafted, ...movedLogins(drafted) };
  const staged = { ...node, cfg: patchNode(drafted, patch).cfg };
  for (const field of LOGIN_FIELDS)
    if (moved[field] !== undefined && canonicalJson(drafted[field]) !== canonicalJson(model[field]))
      staged[field] = moved[field];
  return staged;
}

/** A node that only the draft has in the set follows the model's logins, or it would come up with revoked passwords. */
function withModelLogins({ patch, model }: AppliedChange, node: string): DatabasePatch {
  const logins = patch.logins?.find(({ uuid }) => uuid === model?.uuid);
  return logins === undefined ? patch : { ...patch, logins: [{ ...movedLogins(logins), uuid: node }] };
}

function isInOtherSet(state: RegistryState, node: string, own: string): boolean {
  return (setOfNode(state, node)?.uuid ?? own) !== own;
}
