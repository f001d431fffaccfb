import { patchOf } from "#shared/contract/patch.ts";

/** A value as it was at one time. It is compared and spelled out once, for all readers. */
export interface Version {
  readonly id: symbol;
  readonly value: object;
  readonly text: string;
  /** From the version before, as JSON; null: there was none, or `text` is shorter. */
  readonly patch: { readonly of: symbol; readonly text: string } | null;
}

/** `last` itself where nothing has changed. */
export function nextVersion(last: Version | null, given: object): Version {
  const text = JSON.stringify(given);
  if (last?.text === text) return last;
  // As readers have it, and out of reach of whoever made it.
  const value = JSON.parse(text) as object;
  const patch = last && { of: last.id, text: JSON.stringify(patchOf(last.value, value)) };
  return { id: Symbol(), value, text, patch: patch && patch.text.length < text.length ? patch : null };
}
