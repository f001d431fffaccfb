import { Type, type Static, type TObject, type TProperties, type TSchema } from "typebox";

import type { EpochMs } from "#shared/lib/time.ts";
import type { Outcome } from "./result-types.ts";
import type { ResultValue, RegistryState } from "#shared/registry/state.ts";

/** The log position and time at which a command is applied; a reducer's only clock. */
export interface EntryContext {
  readonly index: number;
  readonly at: EpochMs;
  /** The requesting user; see `Envelope`. */
  readonly by: string;
}

/**
 * Validates a command, then changes the state in place. A reducer must be deterministic (no reliance on `Map` order,
 * which differs after a snapshot), leave the state untouched on rejection, and replace records rather than mutate them.
 */
export type Reducer<C, A = ResultValue> = (
  state: RegistryState,
  command: C,
  entry: EntryContext,
) => Outcome<A>;

/** Definition of a command type: its body schema and its reducer. */
export interface Rule<S extends TObject = TObject, A extends ResultValue = ResultValue> {
  readonly body: S;
  readonly reduce: Reducer<Static<S>, A>;
  /** The rules level that introduced the command. */
  readonly since: number;
}

/** Defines a command available at every rules level. `submit` returns the reducer's result. */
export function rule<P extends TProperties, A extends ResultValue>(
  properties: P,
  reduce: Reducer<Static<TObject<P>>, A>,
): Rule<TObject<P>, A> {
  return { body: Type.Object(properties), reduce, since: 1 };
}

export function ruleSince<P extends TProperties, A extends ResultValue>(
  since: number,
  properties: P,
  reduce: Reducer<Static<TObject<P>>, A>,
): Rule<TObject<P>, A> {
  return { ...rule(properties, reduce), since };
}

const SINCE = "since";

/**
 * Marks a command field added at a later rules level. Older agents silently drop it, so below that level it must not be
 * sent and is ignored.
 */
export function newSince<S extends TSchema>(level: number, field: S): S {
  return Object.assign(field, { [SINCE]: level });
}

/** Returns a command's `newSince` fields with their levels. Only top-level fields can be gated. */
export function levelGatedFields({
  properties,
}: TObject): readonly (readonly [field: string, level: number])[] {
  return Object.entries(properties).flatMap(([field, schema]) => {
    const level = (schema as { readonly [SINCE]?: number })[SINCE];
    return level === undefined ? [] : [[field, level] as const];
  });
}
