import { Type } from "typebox";

import {
  PRIMARY_LEASE_MS_MAX,
  POSITION_CHARS_MAX,
  REPLICA_SET_NODES_MAX,
  ROLE_CHANGES_MAX,
  ROLE_CHANGE_REASON_CHARS_MAX,
} from "#shared/registry/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { detectedNode, enginesByUuid } from "#shared/registry/queries/database-nodes.ts";
import { Count, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import {
  Quorum,
  Readiness,
  type Primary,
  type RoleChange,
} from "#shared/registry/records/replica-set-primary.ts";
import { done, refuse, recordSet, type Refused, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { traitsOf } from "#shared/model/engine-kinds.ts";
import { timelineOf } from "#shared/model/replication-positions.ts";

const Position = Nullable(Type.String({ maxLength: POSITION_CHARS_MAX }));
const LeaseMs = Type.Integer({ minimum: 1, maximum: PRIMARY_LEASE_MS_MAX });
const Nodes = Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX });
const SetTerm = { replicaset: Uuid, term: Count };
const Reason = Type.Optional(Type.String({ maxLength: ROLE_CHANGE_REASON_CHARS_MAX }));
const SWITCHOVER_REASON = "it was chosen for the switchover";

/** Requests that the primary stop accepting writes. `next` is promoted as soon as `master.released` arrives. */
const release = rule(
  { ...SetTerm, next: Nullable(Uuid), version: Count, reason: Reason },
  (state, { replicaset, term, next, version, reason }, { index, at }) => {
    const existing = state.masters.get(replicaset);
    if (existing?.term !== term || existing.node === null) return staleTerm(replicaset);
    if (next !== null && !isEnabledMember(state, replicaset, next)) {
      return refuse("node_not_in_replicaset", { node: next, replicaset });
    }
    const former = existing.node;
    const releasing = { term: index, node: null, former, next, released: false, position: null };
    const history = historyWith(existing, { at, node: former, event: "demoted", reason });
    return done([put(state, { ...existing, ...releasing, ...history, ...endedIn(state), version })]);
  },
);

/**
 * Submitted by the primary's agent once the engine has stopped accepting writes, on request or by exiting. `position`
 * is its final replication position.
 */
const released = rule({ ...SetTerm, position: Position, reason: Reason }, (state, command, { index, at }) => {
  const { replicaset, term, position, reason } = command;
  const existing = state.masters.get(replicaset);
  if (existing?.term !== term || existing.released) return staleTerm(replicaset);
  // The successor needs a position to catch up to, and a newer configuration may have removed it from the set.
  const canPromote =
    position !== null && existing.next !== null && isEnabledMember(state, replicaset, existing.next);
  const next = canPromote ? existing.next : null;
  const former = existing.node ?? existing.former;
  const host = next === null ? existing.host : hostOf(state, next);
  const free = {
    ...withoutLease(existing),
    ...inheritSyncState(existing, next),
    ...historyWith(
      existing,
      next === null
        ? { at, node: existing.node, event: "demoted", reason }
        : { at, node: next, event: "elected", reason: reason && SWITCHOVER_REASON },
    ),
    term: index,
    former,
    host,
    next: null,
    position,
  };
  if (next === null) {
    const ended = existing.node === null ? {} : endedIn(state);
    return done([put(state, { ...free, ...ended, node: null, released: true })]);
  }
  const { endedIn: _over, began: _former, ...serving } = free;
  const staged = stageNewPrimary(state, replicaset, former, next);
  return done([
    put(state, {
      ...serving,
      ...nextTimeline(state, existing, next, position),
      node: next,
      released: false,
    }),
    ...staged,
  ]);
});

/** Makes a node primary; it accepts writes once it reaches `position`. `term` is 0 for a set's first primary. */
const grant = rule(
  { ...SetTerm, node: Uuid, position: Position, version: Count, reason: Reason },
  (state, { replicaset, term, node, position, version, reason }, { index, at }) => {
    const existing = state.masters.get(replicaset);
    const isFree = existing === undefined || existing.node === null;
    if ((existing?.term ?? 0) !== term || !isFree) return staleTerm(replicaset);
    const { restore } = existing ?? {};
    if (restore?.awaited === true && restore.node !== node) return staleTerm(replicaset);
    if (!isEnabledMember(state, replicaset, node))
      return refuse("node_not_in_replicaset", { node, replicaset });
    const former = existing?.former ?? null;
    const begun = existing?.begun === true ? { begun: true as const } : {};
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
      ...nextTimeline(state, existing, node, position),
      ...historyWith(existing, { at, node, event: "elected", reason }),
      ...(existing === undefined ? {} : inheritSyncState(existing, node)),
      ...(existing?.writer === undefined ? {} : { writer: existing.writer }),
      ...(existing?.readiness && restore?.awaited !== true && { readiness: existing.readiness }),
      ...(existing?.formerQuorum && restore?.awaited !== true && { formerQuorum: existing.formerQuorum }),
      ...(restore === undefined ? {} : restored(restore)),
    };
    return done([put(state, { ...granted, version }), ...stageNewPrimary(state, replicaset, former, node)]);
  },
);

/**
 * Submitted by the primary's agent before the first write, before an extended lease, and after one ends (`lease_ms`
 * null).
 */
const serve = rule(
  {
    ...SetTerm,
    lease_ms: Nullable(LeaseMs),
    restarts: Type.Optional(Type.Literal(true)),
  },
  (state, { replicaset, term, lease_ms: leaseMs, restarts }) => {
    const existing = state.masters.get(replicaset);
    if (existing?.term !== term || existing.node === null) return staleTerm(replicaset);
    const lease = leaseMs === null ? {} : { leaseMs, ...(restarts && { isRestarting: restarts }) };
    return done([put(state, { ...withoutLease(existing), begun: true, ...lease })]);
  },
);

/** Submitted by the primary's agent once the primary accepts writes. */
const writes = rule(SetTerm, (state, { replicaset, term }) => {
  const existing = state.masters.get(replicaset);
  if (existing?.term !== term || existing.node === null) return staleTerm(replicaset);
  const { node, timeline } = existing;
  return done([
    put(state, { ...existing, writer: { node, term, ...(timeline !== undefined && { timeline }) } }),
  ]);
});

/** Submitted by the primary's agent whenever the set of in-sync replicas changes. */
const synced = rule(
  {
    ...SetTerm,
    nodes: Nodes,
    among: Nodes,
    began: Type.Optional(Type.String({ maxLength: POSITION_CHARS_MAX })),
    readiness: Type.Optional(Readiness),
    former_quorum: Type.Optional(Quorum),
  },
  (state, { replicaset, term, nodes, among, began, readiness, former_quorum: formerQuorum }) => {
    const existing = state.masters.get(replicaset);
    if (existing?.term !== term || existing.node === null) return staleTerm(replicaset);
    const others = (named: readonly string[]) => [...new Set(named)].filter((node) => node !== existing.node);
    const reported = {
      synced: others(nodes),
      among: others(among),
      ...(readiness && { readiness }),
      ...(formerQuorum !== undefined && { formerQuorum }),
      ...(began === undefined ? {} : { began: { at: began, after: existing.former } }),
    };
    const { formerQuorum: _outdated, ...kept } = existing;
    return done([put(state, { ...kept, ...reported })]);
  },
);

/**
 * Submitted by the agent of a node that has staged a backup to replace the set's data. No node accepts writes until
 * that node has loaded it, and the other nodes' data becomes invalid.
 */
const restore = rule(
  { replicaset: Uuid, node: Uuid, job: Count },
  (state, { replicaset, node, job }, { index }) => {
    if (!isEnabledMember(state, replicaset, node))
      return refuse("node_not_in_replicaset", { node, replicaset });
    const existing = state.masters.get(replicaset);
    // The agent may resubmit the same job's restore after a lost response.
    if (existing?.restore?.job === job) return staleTerm(replicaset);
    const pendingRestore = { index, node, job, awaited: true as const };
    const free = {
      term: index,
      node: null,
      next: null,
      position: null,
      begun: true as const,
      restore: pendingRestore,
    };
    if (existing === undefined) {
      const vacant = { replicaset, former: null, host: null, released: false, version: 0 };
      return done([put(state, { ...vacant, ...free })]);
    }
    if (existing.node === null) return done([put(state, { ...existing, ...free })]);
    return done([put(state, { ...existing, ...endedIn(state), ...free, former: existing.node })]);
  },
);

/**
 * Gives a new primary a timeline above all that the set has used. Its position counts too, because a backup or a
 * recovered registry may know less or more than the record. The first timeline is that of the empty database.
 */
function nextTimeline(
  state: RegistryState,
  existing: Primary | undefined,
  node: string,
  position: string | null,
): Pick<Primary, "timeline"> {
  const hasTimelines =
    existing?.timeline !== undefined || traitsOf(enginesByUuid(state).get(node))?.hasTimelines;
  if (hasTimelines !== true) return {};
  return { timeline: Math.max(existing?.timeline ?? 1, timelineOf(position ?? "")) + 1 };
}

/** Completes a pending restore: only the new primary has the restored data, so no replica is in sync. */
function restored({ awaited, ...restore }: NonNullable<Primary["restore"]>): Partial<Primary> {
  return { restore, ...(awaited === true ? { synced: [], among: [] } : {}) };
}

/** Adds a change to the record's history, if the command gave a reason. */
function historyWith(
  existing: Primary | undefined,
  {
    at,
    event,
    node,
    reason,
  }: Pick<RoleChange, "at" | "event"> & { readonly node: string | null; readonly reason: string | undefined },
): Pick<Primary, "history"> {
  const added = node === null || reason === undefined ? [] : [{ at, event, node, reason }];
  const history = [...(existing?.history ?? []), ...added].slice(-ROLE_CHANGES_MAX);
  return history.length === 0 ? {} : { history };
}

function endedIn(state: RegistryState): Pick<Primary, "endedIn"> {
  const version = appliedConfiguration(state)?.version;
  return version === undefined ? {} : { endedIn: version };
}

/** A new primary's initial in-sync replicas are those of its predecessor, plus the predecessor itself. */
function inheritSyncState(
  { synced, among, node, former }: Primary,
  next: string | null,
): Pick<Primary, "synced" | "among"> {
  if (synced === undefined || among === undefined || next === null) return {};
  const last = node ?? former;
  const others = (named: readonly string[]) =>
    [...new Set([...named, ...(last === null ? [] : [last])])].filter((one) => one !== next);
  return { synced: others(synced), among: others(among) };
}

function withoutLease({ leaseMs: _ended, isRestarting: _back, ...primary }: Primary): Primary {
  return primary;
}

/** Updates a staged configuration that still names the old primary, so the next version does not switch back. */
function stageNewPrimary(
  state: RegistryState,
  replicaset: string,
  former: string | null,
  node: string,
): Touched[] {
  const staged = state.replicaSets.get(replicaset);
  const replicates = staged?.nodes.some(({ uuid, off }) => uuid === node && !off) ?? false;
  if (staged === undefined || !replicates || staged.master !== former || former === node) return [];
  state.replicaSets.set(replicaset, { ...staged, master: node });
  return [recordSet("replicaSets", replicaset)];
}

function isEnabledMember(state: RegistryState, replicaset: string, node: string): boolean {
  const set = appliedConfiguration(state)?.replicaSets.find(({ uuid }) => uuid === replicaset);
  return set?.nodes.some(({ uuid, off }) => uuid === node && !off) ?? false;
}

function hostOf(state: RegistryState, node: string): string | null {
  return detectedNode(state, node)?.peer ?? null;
}

function put(state: RegistryState, primary: Primary): Touched {
  state.masters.set(primary.replicaset, primary);
  return recordSet("masters", primary.replicaset);
}

function staleTerm(replicaset: string): Refused {
  return refuse("change_refused", {
    what: `change the primary of ${replicaset}`,
    reason: "it was modified concurrently; try again",
  });
}

export const primaryRules = {
  "master.release": release,
  "master.released": released,
  "master.grant": grant,
  "master.serve": serve,
  "master.writes": writes,
  "master.synced": synced,
  "master.restore": restore,
};
