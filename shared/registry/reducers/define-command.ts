import { Type, type Static, type TObject, type TProperties } from "typebox";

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
}

/** Defines a command. `submit` returns the reducer's result. */
export function rule<P extends TProperties, A extends ResultValue>(
  properties: P,
  reduce: Reducer<Static<TObject<P>>, A>,
): Rule<TObject<P>, A> {
  return { body: Type.Object(properties), reduce };
}
