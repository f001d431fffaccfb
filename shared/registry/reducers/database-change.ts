import { Type } from "typebox";

import type { EpochMs } from "#shared/lib/time.ts";
import { NODES_MAX, REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import {
  appliedConfiguration,
  appliedContent,
  mergeByKey,
} from "#shared/registry/queries/database-config.ts";
import { detectedNode, enginesByUuid } from "#shared/registry/queries/database-nodes.ts";
import { hasNode } from "#shared/registry/queries/replica-sets.ts";
import { supportsSharding } from "#shared/registry/queries/sharding.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { DEFAULT_ZONE, type Zone } from "#shared/registry/records/zone.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { draftAfter, storeDraft, type AppliedChange, type DraftChange } from "./database-change-draft.ts";
import { addVersion, checkApplicable } from "./database-config.ts";
import { canonicalCfg, CFG_TOO_LARGE } from "./database-node.ts";
import { DatabasePatch, patchNode } from "./database-patch.ts";
import { rule } from "./define-command.ts";
import { checkSettings, invalidSet, withSettings } from "./replica-set.ts";
import { done, refuse, type EmptyResult, type Outcome, type Refused } from "./result-types.ts";
import { zonesById } from "#shared/registry/queries/staged-configuration.ts";

// Muster's own changes of a database. Each publishes a version that differs from the applied one only in that change, and
// copies the change into the orchestrator's draft. A set that was never applied is published as it is drafted.

const change = rule(DatabasePatch.properties, (state, patch, { at }) => changeDatabase(state, patch, at));

/** Requests a primary, and enables it. Unlike `database.change`, it has no secrets, and so may be a job's step. */
const promote = rule({ uuid: Uuid, node: Uuid }, (state, { uuid, node }, { at }) =>
  changeDatabase(state, { uuid }, at, node),
);

/**
 * Removes whatever a failed job has registered of a new replica set. Refused once a primary may have acknowledged a write. A set that is created
 * `from_backup` is only a placeholder until the restore is committed, so it can be removed until then; its hosts keep its files.
 */
const abandon = rule(
  { uuid: Uuid, nodes: Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX }), from_backup: Type.Boolean() },
  (state, { uuid, from_backup }, entry) => {
    const { begun, restore } = state.masters.get(uuid) ?? {};
    if ((from_backup ? restore : begun) !== undefined)
      return refuse("change_refused", { what: `abandon ${uuid}`, reason: "it may have acknowledged writes" });
    return changeDatabase(state, { uuid, replicas: [] }, entry.at);
  },
);

const uuidOf = ({ uuid }: { readonly uuid: string }): string => uuid;

function changeDatabase(
  state: RegistryState,
  patch: DatabasePatch,
  at: EpochMs,
  promoted?: string,
): Outcome<EmptyResult> {
  const { uuid } = patch;
  const applied = appliedContent(state);
  const running = applied.replicaSets.find((set) => set.uuid === uuid);
  const changed = applyPatch(state, applied, patch, promoted);
  if ("ok" in changed) return changed;
  const { after } = changed;
  const content = contentAfter(state, applied, running, changed);
  const draft = draftAfter(state, changed);
  const isPublished = (running ?? after) !== undefined;
  const refused =
    checkChange(state, applied, changed, draft) ?? (isPublished ? checkApplicable(state, content) : null);
  if (refused !== null) return refused;
  if (after?.uid === state.nextSetUid) state.nextSetUid += 1;
  if (changed.zone.id === state.nextZoneId && changed.nodes.some(({ zoneId }) => zoneId === changed.zone.id))
    state.nextZoneId += 1;
  const touched = storeDraft(state, draft);
  if (!isPublished) return done(touched);
  // Only a promotion is a request to the election.
  const carried = content.replicaSets.filter((set) => set !== after || promoted === undefined);
  return done([...touched, ...addVersion(state, { createdAt: at, ...content }, carried).touched]);
}

/** Returns the database's records after a patch. */
function applyPatch(
  state: RegistryState,
  applied: Configuration,
  patch: DatabasePatch,
  promoted: string | undefined,
): AppliedChange | Refused {
  const { uuid } = patch;
  const running = applied.replicaSets.find((set) => set.uuid === uuid);
  const before = running ?? state.replicaSets.get(uuid);
  const replicas: DatabasePatch["replicas"] = patch.replicas ?? before?.nodes;
  if (replicas === undefined) return refuse("replicaset_not_found", { replicaset: uuid });
  if (promoted !== undefined && !replicas.some((one) => one.uuid === promoted))
    return refuse("node_not_in_replicaset", { node: promoted, replicaset: uuid });
  const recordOf = (node: string): RegisteredNode | undefined => {
    const [published, drafted] = [applied.nodes.find((one) => one.uuid === node), state.nodes.get(node)];
    if (published === undefined || drafted === undefined) return published ?? drafted;
    return hasNode(running, node) ? withCurrentName(published, drafted) : drafted;
  };
  const model = recordOf(replicas.find((one) => hasNode(before, one.uuid))?.uuid ?? before?.master ?? "");
  const zone = zoneForNewNodes(state, applied);
  const nodes: RegisteredNode[] = [];
  for (const { uuid: node, uri } of replicas) {
    const [known, detected] = [recordOf(node), uri === undefined ? undefined : detectedNode(state, node)];
    if (uri === undefined) {
      if (known === undefined) return refuse("node_not_registered", { node });
      nodes.push(patchNode(known, patch));
      continue;
    }
    if (detected === undefined) return refuse("node_not_discovered", { node });
    if (known !== undefined) return refuse("node_already_registered", { node });
    const { hostname, name } = detected;
    nodes.push(patchNode({ cfg: model?.cfg ?? {}, hostname, name, uri, uuid: node, zoneId: zone.id }, patch));
  }
  const after = nodes.length === 0 ? undefined : setAfter(state, before, patch, nodes.map(uuidOf), promoted);
  return { patch, promoted, before, after, nodes, model, zone };
}

function setAfter(
  state: RegistryState,
  before: ReplicaSet | undefined,
  patch: DatabasePatch,
  replicas: readonly string[],
  promoted: string | undefined,
): ReplicaSet {
  const master = promoted ?? primaryAmong(state, before, replicas);
  const isOff = (node: string): boolean =>
    node !== master && before?.nodes.find(({ uuid }) => uuid === node)?.off === true;
  const nodes = replicas.map((uuid) => ({ uuid, off: isOff(uuid) }));
  // A version that 0.2.0 applied has no uids.
  const uid = before?.uid ?? state.replicaSets.get(patch.uuid)?.uid ?? patch.uid ?? state.nextSetUid;
  // The engine is unknown once the set's hosts are removed, and the set must not turn into a shard then.
  const isExcluded = before === undefined && !supportsSharding({ nodes }, enginesByUuid(state));
  const set = {
    ...before,
    ...(isExcluded && { sharding: "none" as const }),
    uuid: patch.uuid,
    uid,
    master,
    nodes,
  };
  return withSettings(set, patch);
}

/** Chooses the primary that a new version names: a requested one that is still due, otherwise the elected one. */
function primaryAmong(
  state: RegistryState,
  before: ReplicaSet | undefined,
  replicas: readonly string[],
): string {
  const { node: elected = null, version = 0 } = state.masters.get(before?.uuid ?? "") ?? {};
  const isRequestDue = (appliedConfiguration(state)?.version ?? 0) > version;
  const enabled = replicas.filter((node) => !before?.nodes.some(({ uuid, off }) => uuid === node && off));
  const preferred = isRequestDue ? [before?.master, elected] : [elected, before?.master];
  return preferred.find((node) => enabled.includes(node ?? "")) ?? enabled[0] ?? replicas[0] ?? "";
}

/** A host's new name reaches only the draft's nodes, and is no staged change. */
function withCurrentName(node: RegisteredNode, { hostname, name }: RegisteredNode): RegisteredNode {
  return node.hostname === hostname && node.name === name ? node : { ...node, hostname, name };
}

function zoneForNewNodes(state: RegistryState, { zones }: Configuration): Zone {
  const existing = zones.find(({ id }) => state.zones.has(id)) ?? zones[0] ?? zonesById(state)[0];
  return existing ?? { id: state.nextZoneId, name: DEFAULT_ZONE };
}

function contentAfter(
  state: RegistryState,
  applied: Configuration,
  running: ReplicaSet | undefined,
  { after, nodes, zone }: AppliedChange,
): Configuration {
  const stays = ({ uuid }: { readonly uuid: string }): boolean =>
    !hasNode(running, uuid) || hasNode(after, uuid);
  const zones = nodes.flatMap(({ zoneId }) => (zoneId === zone.id ? zone : (state.zones.get(zoneId) ?? [])));
  const others = applied.replicaSets.filter((set) => set !== running);
  return {
    ...applied,
    zones: mergeByKey(zones, applied.zones, ({ id }) => id),
    nodes: mergeByKey(applied.nodes.filter(stays), nodes, uuidOf),
    replicaSets: mergeByKey(others, after === undefined ? [] : [after], uuidOf),
    routers: applied.routers.filter(stays),
  };
}

/** A node, name or port is taken if the applied version or the draft uses it. */
function checkChange(
  state: RegistryState,
  applied: Configuration,
  { patch, before, after, nodes }: AppliedChange,
  draft: DraftChange,
): Refused | null {
  if (after === undefined) return null;
  if (new Set(nodes.map(uuidOf)).size < nodes.length) return invalidSet("a node is listed twice");
  const sets = [...applied.replicaSets, ...state.replicaSets.values()];
  for (const { uuid: node } of nodes) {
    const rivals = hasNode(before, node) ? applied.replicaSets : sets;
    const holder = rivals.find((set) => set.uuid !== patch.uuid && hasNode(set, node));
    if (holder !== undefined) return refuse("node_in_use", { node, replicaset: holder.uuid });
  }
  const added = patch.replicas?.filter(({ uri }) => uri !== undefined).length ?? 0;
  if (added > 0 && Math.max(state.nodes.size, applied.nodes.length) + added > NODES_MAX)
    return refuse("limit_reached", { what: "nodes", limit: NODES_MAX });
  if ([...nodes, ...draft.nodes].some(({ cfg }) => canonicalCfg(cfg) === null)) return CFG_TOO_LARGE;
  for (const set of [after, draft.set ?? after]) {
    if (patch.port !== undefined && patch.port === set.readPort)
      return refuse("bad_request", { field: "port", rule: "is already used by a replica set" });
    const refused = checkSettings(state, set, patch, sets);
    if (refused !== null) return refused;
  }
  return null;
}

export const databaseChangeRules = {
  "database.change": change,
  "database.promote": promote,
  "replicaset.abandon": abandon,
};
