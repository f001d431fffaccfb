import { ALL_RELEASES_CHARS_MAX, RELEASES_MAX } from "#shared/registry/limits.ts";
import { releaseOf, type ReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";
import { contentOf, isSameContent, releaseId } from "#shared/registry/queries/release-content.ts";
import { storedReleasesOf } from "#shared/registry/queries/releases.ts";
import type { GroupRelease, ReleaseCause } from "#shared/registry/records/group-release.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { EntryContext } from "./define-command.ts";
import { recordDeleted, recordSet, type Touched } from "./result-types.ts";

// Keeps a scaling group's release history.

/** Until the cluster has this many groups, each gets the same share of `ALL_RELEASES_CHARS_MAX`. */
const SHARES_MIN = 16;

type History = readonly GroupRelease[];

interface Start {
  readonly action: string | null;
  readonly cause: ReleaseCause;
  /** The release that a rollback was asked to return to. */
  readonly restores?: number | undefined;
}

/** Adds the group's desired release. It ends a rollout that is still running. */
export function beginRelease(
  state: RegistryState,
  group: ReconciledGroup,
  start: Start,
  entry: EntryContext,
): readonly Touched[] {
  return update(state, group.id, (history) => withNewRelease(state, history, group, start, entry));
}

/** Adds the group's desired release, which a Senlin action has already rolled out. */
export function recordScriptedRelease(
  state: RegistryState,
  group: ReconciledGroup,
  entry: EntryContext,
): readonly Touched[] {
  const start = { action: group.action, cause: "update" } as const;
  return update(state, group.id, (history) =>
    withNewestLive(withNewRelease(state, history, group, start, entry), entry),
  );
}

export type RolloutEnd =
  | "settled"
  | "abandoned"
  | { readonly failure: string; readonly failedNode: string | undefined };

/** Records what a step of the reconciler that ends a wait means for the newest release. */
export function recordRolloutEnd(
  state: RegistryState,
  { id, desiredState: { rollout, stable } }: ReconciledGroup,
  how: RolloutEnd,
  entry: EntryContext,
): readonly Touched[] {
  if (rollout !== null && typeof how === "string") return [];
  return update(state, id, (history) => {
    const newest = history.at(-1);
    // A group's first release may recover by itself after it has failed.
    const hasRecovered =
      how === "settled" && stable !== null && !history.some(({ status }) => status === "live");
    if (newest === undefined || (newest.status !== "rolling_out" && !hasRecovered)) return history;
    if (how === "settled") return withNewestLive(history, entry);
    const end =
      how === "abandoned"
        ? ({ status: "canceled" } as const)
        : ({ status: "failed", failure: how.failure, ...failedInstanceOf(state, how.failedNode) } as const);
    return [...history.slice(0, -1), { ...newest, ...end, endedAt: entry.at }];
  });
}

export function removeReleases(state: RegistryState, { id }: Pick<ScalingGroup, "id">): readonly Touched[] {
  return store(state, id, []);
}

function withNewRelease(
  state: RegistryState,
  history: History,
  group: ReconciledGroup,
  { action, cause, restores: asked }: Start,
  { at, by }: EntryContext,
): History {
  const number = (history.at(-1)?.number ?? 0) + 1;
  const content = contentOf(state, releaseOf(group));
  const restored = () => history.findLast((one) => one.wasLive && isSameContent(one, content))?.number;
  const restores = cause === "rollback" ? (asked ?? restored()) : undefined;
  const added: GroupRelease = {
    id: releaseId(group.id, number),
    group: group.id,
    number,
    at,
    by,
    action,
    cause,
    replaces: history.find(({ status }) => status === "live")?.number ?? null,
    ...(restores !== undefined && { restores }),
    ...content,
    status: "rolling_out",
    endedAt: null,
  };
  const ended = history.map((one) =>
    one.status === "rolling_out" ? { ...one, status: statusAfter(added), endedAt: at } : one,
  );
  return withinLimits(state, [...ended, added]);
}

function withNewestLive(history: History, { at }: EntryContext): History {
  const newest = history.at(-1);
  if (newest === undefined) return history;
  const { failure: _failure, failedInstance: _instance, ...recovered } = newest;
  const earlier = history
    .slice(0, -1)
    .map((one) => (one.status === "live" ? { ...one, status: statusAfter(newest, one) } : one));
  return [...earlier, { ...recovered, status: "live", wasLive: true, endedAt: at }];
}

function statusAfter({ cause, restores }: GroupRelease, replaced?: GroupRelease): GroupRelease["status"] {
  const isUndone = cause === "rollback" && (replaced === undefined || restores !== replaced.number);
  return isUndone ? "rolled_back" : "superseded";
}

function failedInstanceOf(state: RegistryState, node = "") {
  const instance = state.instances.get(state.groupNodes.get(node)?.instance ?? "");
  const host = instance?.host ?? instance?.former;
  return instance && host ? { failedInstance: { name: instance.name, uuid: instance.uuid, host } } : {};
}

/** Drops the oldest releases beyond the limits. The newest and the live one always stay. */
function withinLimits({ scalingGroups }: RegistryState, history: History): History {
  const mustStay = (one: GroupRelease): boolean => one === history.at(-1) || one.status === "live";
  const sizeOf = (one: GroupRelease): number => JSON.stringify(one).length;
  const kept = new Set(history.filter(mustStay));
  let room = ALL_RELEASES_CHARS_MAX / Math.max(SHARES_MIN, scalingGroups.size);
  for (const one of kept) room -= sizeOf(one);
  for (const one of history.toReversed()) {
    if (kept.has(one)) continue;
    room -= sizeOf(one);
    if (room >= 0 && kept.size < RELEASES_MAX) kept.add(one);
  }
  return history.filter((one) => kept.has(one));
}

function update(state: RegistryState, group: string, change: (history: History) => History) {
  const before = storedReleasesOf(state, group);
  const after = change(before);
  return after === before ? [] : store(state, group, after);
}

function store(state: RegistryState, group: string, history: History): readonly Touched[] {
  const dropped = storedReleasesOf(state, group).filter(({ id }) => !history.some((one) => one.id === id));
  const changed = history.filter((one) => state.releases.get(one.id) !== one);
  for (const { id } of dropped) state.releases.delete(id);
  for (const one of changed) state.releases.set(one.id, one);
  return [
    ...dropped.map(({ id }) => recordDeleted("releases", id)),
    ...changed.map(({ id }) => recordSet("releases", id)),
  ];
}
