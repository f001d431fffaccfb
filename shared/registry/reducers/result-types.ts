import type { ErrorFacts, ErrorKind, Refusal } from "#shared/errors/kinds.ts";
import type { ResultValue, Change } from "#shared/registry/state.ts";

export type Touched = Pick<Change, "topic" | "op" | "id">;

export const recordSet = (topic: Change["topic"], id: string): Touched => ({ topic, op: "set", id });
export const recordDeleted = (topic: Change["topic"], id: string): Touched => ({ topic, op: "delete", id });

export interface Refused {
  readonly ok: false;
  readonly refusal: Refusal;
}

export interface Done<A = EmptyResult> {
  readonly ok: true;
  readonly value: A;
  readonly touched: readonly Touched[];
  /** Records re-encoded without a change in meaning. They keep their versions and notify no watchers. */
  readonly rewritten?: readonly Touched[];
}

/** A reducer's result: success with the changed records, or an error. */
export type Outcome<A = ResultValue> = Done<A> | Refused;

export type EmptyResult = Readonly<Record<string, never>>;

export function refuse<K extends ErrorKind>(kind: K, facts: ErrorFacts[K]): Refused {
  return { ok: false, refusal: { kind, facts } as Refusal };
}

export function done(touched: readonly Touched[]): Done;
export function done<A extends ResultValue>(touched: readonly Touched[], value: A): Done<A>;
export function done(touched: readonly Touched[], value: ResultValue = {}): Done<ResultValue> {
  return { ok: true, value, touched };
}
