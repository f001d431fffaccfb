import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { maskedText } from "#shared/lib/mask-secrets.ts";
import type { Change, RegistryState } from "#shared/registry/state.ts";
import type { Collections } from "#shared/registry/tables.ts";

const REASON_CHARS_MAX = 240;

export interface EntryView {
  /** The registry after the log entry. */
  readonly state: Readonly<RegistryState>;
  /** All that the entry has changed. */
  readonly changes: readonly Change[];
}

/** What a describer returns. It may leave out a sentence with a falsy value. */
export type Sentences = readonly (string | false | null | undefined)[];

/** Says in users' words what happened to a record. It says nothing about a change that only concerns storage. */
export interface Describer<R> {
  created?(record: R, entry: EntryView): Sentences;
  changed?(before: R, after: R, entry: EntryView): Sentences;
  deleted?(record: R, entry: EntryView): Sentences;
}

export type Describers = {
  readonly [P in keyof Collections]?: Collections[P] extends ReadonlyMap<unknown, infer R>
    ? Describer<R>
    : never;
};

export const differs = (a: unknown, b: unknown): boolean =>
  a !== b && canonicalJson(a ?? null) !== canonicalJson(b ?? null);

/** Names the fields that differ, as in `instance db: changed memory, env`. Values may be secret, so none is shown. */
export function changedFields<R extends object>(
  subject: string,
  before: R,
  after: R,
  names: { readonly [F in keyof R]?: string },
): string | null {
  const fields = (Object.keys(names) as (keyof R)[]).filter((field) => differs(before[field], after[field]));
  const words = [...new Set(fields.map((field) => names[field]))];
  return words.length === 0 ? null : `${subject}: changed ${words.join(", ")}`;
}

export function renamed(kind: string, before: { readonly name: string }, after: { readonly name: string }) {
  return before.name !== after.name && `${kind} ${before.name} was renamed to ${after.name}`;
}

/** Appends the first line of a reason, if there is one. */
export function because(text: string, reason: string | null | undefined): string {
  const [line = ""] = maskedText(reason ?? "").split("\n");
  const clipped =
    line.length > REASON_CHARS_MAX ? `${line.slice(0, REASON_CHARS_MAX).toWellFormed()}…` : line;
  return line === "" ? text : `${text}: ${clipped}`;
}

/** Describes an object of which only its existence, its name and some fields matter. */
export function namedObject<R extends { readonly name: string }>(
  kind: string,
  fields: { readonly [F in keyof R]?: string } = {},
): Describer<R> {
  return {
    created: ({ name }) => [`${kind} ${name} was created`],
    changed: (before, after) => [
      renamed(kind, before, after),
      changedFields(`${kind} ${after.name}`, before, after, fields),
    ],
    deleted: ({ name }) => [`${kind} ${name} was deleted`],
  };
}
