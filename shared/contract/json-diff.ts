import { isRecord } from "#shared/lib/json.ts";

// JSON diff format of the live stream. The browser also loads this file, so it must not import TypeBox.

/** JSON patches by object key or array index. Stored as pairs because a key may be `__proto__`. */
type KeyedPatches = readonly (readonly [string | number, Patch])[];

export type Patch =
  /** A patch that replaces the whole JSON value. */
  | { readonly is: unknown }
  /** Patches the values of an object whose keys are unchanged. */
  | { readonly at: KeyedPatches }
  /** Patches an array or string: takes the slice `from`..`to`, applies the patches in `at`, and appends `add`. */
  | {
      readonly from: number;
      readonly to: number;
      readonly at: KeyedPatches;
      readonly add: readonly unknown[] | string;
    };

/** The diff detects up to this many points dropped from the start of a time series. */
const DROPPED_POINTS_MAX = 3;
const DROPPED_LINES_MAX = 256;

/** Returns the patch that turns `before` into `after`; null if they are equal. */
export function patchOf(before: unknown, after: unknown): Patch | null {
  if (before === after) return null;
  if (typeof before === "string" && typeof after === "string") return diffStrings(before, after);
  if (Array.isArray(before) && Array.isArray(after)) return diffArrays(before, after);
  if (!isRecord(before) || !isRecord(after)) return { is: after };
  const [oldKeys, newKeys] = [Object.keys(before), Object.keys(after)];
  if (oldKeys.length !== newKeys.length || oldKeys.some((key, at) => key !== newKeys[at]))
    return { is: after };
  const at = changesAt(newKeys, (key) => patchOf(before[key], after[key]));
  return at.length === 0 ? null : { at };
}

/** Applies a patch without mutating `before`; unchanged parts are shared. */
export function patched(before: unknown, patch: Patch): unknown {
  if ("is" in patch) return patch.is;
  const changes = new Map(patch.at);
  const next = (value: unknown, key: string | number): unknown => {
    const change = changes.get(key);
    return change === undefined ? value : patched(value, change);
  };
  if (!("add" in patch))
    return Object.fromEntries(Object.entries(before as object).map(([key, one]) => [key, next(one, key)]));
  const { from, to, add } = patch;
  if (typeof add === "string") return (before as string).slice(from, to) + add;
  return [...(before as unknown[]).slice(from, to).map(next), ...add];
}

function diffArrays(before: readonly unknown[], after: readonly unknown[]): Patch | null {
  const patchDropping = (from: number) => {
    const overlap = after.slice(0, before.length - from);
    const at = changesAt([...overlap.keys()], (index) => patchOf(before[from + index], overlap[index]));
    return { from, to: from + overlap.length, at, add: after.slice(overlap.length) };
  };
  const cost = ({ at, add }: ReturnType<typeof patchDropping>): number => at.length + add.length;
  let best = patchDropping(0);
  if (cost(best) === 0 && before.length === after.length) return null;
  const isTimeSeries = before.every((value) => value === null || typeof value === "number");
  const droppedMax = isTimeSeries ? Math.min(DROPPED_POINTS_MAX, before.length) : 0;
  for (let from = 1; from <= droppedMax; from += 1) {
    const other = patchDropping(from);
    if (cost(other) < cost(best)) best = other;
  }
  return best;
}

function diffStrings(before: string, after: string): Patch {
  if (!before.includes("\n")) return { is: after };
  for (let from = 0, dropped = 0; from < before.length && dropped <= DROPPED_LINES_MAX; dropped += 1) {
    if (after.startsWith(before.slice(from)))
      return { from, to: before.length, at: [], add: after.slice(before.length - from) };
    from = before.indexOf("\n", from) + 1 || before.length;
  }
  return { is: after };
}

function changesAt<K extends string | number>(
  keys: readonly K[],
  changeOf: (key: K) => Patch | null,
): KeyedPatches {
  return keys.flatMap((key) => {
    const change = changeOf(key);
    return change === null ? [] : [[key, change] as const];
  });
}
