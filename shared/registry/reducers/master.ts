import { Type } from "typebox";

import { MASTER_LEASE_MS_MAX, POSITION_CHARS_MAX, REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { detectedNode } from "#shared/registry/queries/nodes.ts";
import { Count, Uuid } from "#shared/registry/records/fields.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { done, refuse, type Refused, type Touched } from "#shared/registry/reducers/outcome.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const Position = Type.Union([Type.String({ maxLength: POSITION_CHARS_MAX }), Type.Null()]);
const LeaseMs = Type.Integer({ minimum: 1, maximum: MASTER_LEASE_MS_MAX });
const Nodes = Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX });
const Of = { replicaset: Uuid, term: Count };

/**
 * Requests that the primary stop accepting writes. Once its agent submits `master.released`, `next` is promoted
 * immediately.
 */
const release = ruleSince(
  2,
  { ...Of, next: Type.Union([Uuid, Type.Null()]), version: Count },
  (state, { replicaset, term, next, version }, { index }) => {
    const known = state.masters.get(replicaset);
    if (known?.term !== term || known.node === null) return outdated(replicaset);
    if (next !== null && !serves(state, replicaset, next)) {
      return refuse("node_not_in_replicaset", { node: next, replicaset });
    }
    const former = known.node;
    const asked = { term: index, node: null, former, next, released: false, position: null };
    return done([put(state, { ...known, ...asked, ...endedIn(state), version })]);
  },
);

/**
 * Submitted by the primary's agent once the engine has stopped accepting writes, on request or by exiting. `position`
 * is its final replication position.
 */
const released = ruleSince(2, { ...Of, position: Position }, (state, command, { index }) => {
  const { replicaset, term, position } = command;
  const known = state.masters.get(replicaset);
  if (known?.term !== term || known.released) return outdated(replicaset);
  // The successor needs a position to catch up to, and a newer configuration may have removed it from the set.
  const canFollow = position !== null && known.next !== null && serves(state, replicaset, known.next);
  const next = canFollow ? known.next : null;
  const former = known.node ?? known.former;
  const host = next === null ? known.host : hostOf(state, next);
  const free = {
    ...withoutLease(known),
    ...heirs(known, next),
    term: index,
    former,
    host,
    next: null,
    position,
  };
  if (next === null) {
    const ended = known.node === null ? {} : endedIn(state);
    return done([put(state, { ...free, ...ended, node: null, released: true })]);
  }
  const { endedIn: _over, began: _former, ...serving } = free;
  const staged = state.level < 3 ? [] : stageInstead(state, replicaset, former, next);
  return done([put(state, { ...serving, node: next, released: false }), ...staged]);
});

/** Makes a node primary; it accepts writes once it reaches `position`. `term` is 0 for a set's first primary. */
const grant = ruleSince(
  2,
  { ...Of, node: Uuid, position: Position, version: Count },
  (state, { replicaset, term, node, position, version }, { index }) => {
    const known = state.masters.get(replicaset);
    const isFree = known === undefined || known.node === null;
    if ((known?.term ?? 0) !== term || !isFree) return outdated(replicaset);
    const { restore } = known ?? {};
    if (restore?.awaited === true && restore.node !== node) return outdated(replicaset);
    if (!serves(state, replicaset, node)) return refuse("node_not_in_replicaset", { node, replicaset });
    const former = known?.former ?? null;
    const begun = known?.begun === true ? { begun: true as const } : {};
    const granted = {
      replicaset,
      term: index,
      node,
      former,
      host: hostOf(state, node),
      next: null,
      released: false,
      position,
      ...begun,
      ...(known === undefined ? {} : heirs(known, node)),
      ...(known?.writer === undefined ? {} : { writer: known.writer }),
      ...(restore === undefined ? {} : restored(restore)),
    };
    return done([put(state, { ...granted, version }), ...stageInstead(state, replicaset, former, node)]);
  },
);

/**
 * Submitted by the primary's agent before the first write, before an extended lease, and after one ends (`lease_ms`
 * null).
 */
const serve = ruleSince(
  2,
  { ...Of, lease_ms: Type.Union([LeaseMs, Type.Null()]) },
  (state, { replicaset, term, lease_ms: leaseMs }) => {
    const known = state.masters.get(replicaset);
    if (known?.term !== term || known.node === null) return outdated(replicaset);
    const lease = leaseMs === null ? {} : { leaseMs };
    return done([put(state, { ...withoutLease(known), begun: true, ...lease })]);
  },
);

/** Submitted by the primary's agent once the primary accepts writes. */
const writes = ruleSince(3, Of, (state, { replicaset, term }) => {
  const known = state.masters.get(replicaset);
  if (known?.term !== term || known.node === null) return outdated(replicaset);
  return done([put(state, { ...known, writer: { node: known.node, term } })]);
});

/** Submitted by the primary's agent whenever the set of in-sync replicas changes. */
const synced = ruleSince(
  3,
  { ...Of, nodes: Nodes, among: Nodes, began: Type.Optional(Type.String({ maxLength: POSITION_CHARS_MAX })) },
  (state, { replicaset, term, nodes, among, began }) => {
    const known = state.masters.get(replicaset);
    if (known?.term !== term || known.node === null) return outdated(replicaset);
    const others = (named: readonly string[]) => [...new Set(named)].filter((node) => node !== known.node);
    const told = {
      synced: others(nodes),
      among: others(among),
      ...(began === undefined ? {} : { began: { at: began, after: known.former } }),
    };
    return done([put(state, { ...known, ...told })]);
  },
);

/**
 * Submitted by the agent of a node that has staged a backup to replace the set's data. No node accepts writes until
 * that node has loaded it, and the other nodes' data becomes invalid.
 */
const restore = ruleSince(
  3,
  { replicaset: Uuid, node: Uuid, job: Count },
  (state, { replicaset, node, job }, { index }) => {
    if (!serves(state, replicaset, node)) return refuse("node_not_in_replicaset", { node, replicaset });
    const known = state.masters.get(replicaset);
    // The agent may retry after a lost response.
    if (known?.restore?.job === job) return outdated(replicaset);
    const ordered = { index, node, job, awaited: true as const };
    const free = {
      term: index,
      node: null,
      next: null,
      position: null,
      begun: true as const,
      restore: ordered,
    };
    if (known === undefined) {
      const nobody = { replicaset, former: null, host: null, released: false, version: 0 };
      return done([put(state, { ...nobody, ...free })]);
    }
    if (known.node === null) return done([put(state, { ...known, ...free })]);
    return done([put(state, { ...known, ...endedIn(state), ...free, former: known.node })]);
  },
);

/** Completes a pending restore: only the new primary has the restored data, so no replica is in sync. */
function restored({ awaited, ...restore }: NonNullable<Master["restore"]>): Partial<Master> {
  return { restore, ...(awaited === true ? { synced: [], among: [] } : {}) };
}

function endedIn(state: RegistryState): Pick<Master, "endedIn"> {
  const version = appliedConfiguration(state)?.version;
  return state.level < 3 || version === undefined ? {} : { endedIn: version };
}

/** A new primary's initial in-sync replicas are those of its predecessor, plus the predecessor itself. */
function heirs(
  { synced, among, node, former }: Master,
  next: string | null,
): Pick<Master, "synced" | "among"> {
  if (synced === undefined || among === undefined || next === null) return {};
  const last = node ?? former;
  const others = (named: readonly string[]) =>
    [...new Set([...named, ...(last === null ? [] : [last])])].filter((one) => one !== next);
  return { synced: others(synced), among: others(among) };
}

function withoutLease({ leaseMs: _ended, ...master }: Master): Master {
  return master;
}

/** Updates a staged configuration that still names the old primary, so the next version does not switch back. */
function stageInstead(
  state: RegistryState,
  replicaset: string,
  former: string | null,
  node: string,
): Touched[] {
  const staged = state.replicaSets.get(replicaset);
  const replicates = staged?.nodes.some(({ uuid, off }) => uuid === node && !off) ?? false;
  if (staged === undefined || !replicates || staged.master !== former || former === node) return [];
  state.replicaSets.set(replicaset, { ...staged, master: node });
  return [{ topic: "replicaSets", op: "set", id: replicaset }];
}

/** Whether a node is an enabled member of the replica set in the applied configuration. */
function serves(state: RegistryState, replicaset: string, node: string): boolean {
  const set = appliedConfiguration(state)?.replicaSets.find(({ uuid }) => uuid === replicaset);
  return set?.nodes.some(({ uuid, off }) => uuid === node && !off) ?? false;
}

function hostOf(state: RegistryState, node: string): string | null {
  return detectedNode(state, node)?.peer ?? null;
}

function put(state: RegistryState, master: Master): Touched {
  state.masters.set(master.replicaset, master);
  return { topic: "masters", op: "set", id: master.replicaset };
}

function outdated(replicaset: string): Refused {
  return refuse("change_refused", {
    what: `change the master of ${replicaset}`,
    reason: "it has changed since",
  });
}

export const masterRules = {
  "master.release": release,
  "master.released": released,
  "master.grant": grant,
  "master.serve": serve,
  "master.writes": writes,
  "master.synced": synced,
  "master.restore": restore,
};
