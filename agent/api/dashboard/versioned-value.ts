import { patchOf } from "#shared/contract/json-diff.ts";

/** A snapshot of a streamed value, diffed and serialized once for all clients. */
export interface Version {
  readonly id: symbol;
  readonly value: object;
  readonly text: string;
  /** JSON patch from the previous version; null if there is none or the full `text` is shorter. */
  readonly patch: { readonly of: symbol; readonly text: string } | null;
}

/** Returns a new snapshot of a streamed value, or the previous one if the value is unchanged. */
export function nextVersion(last: Version | null, given: object): Version {
  const text = JSON.stringify(given);
  if (last?.text === text) return last;
  // The JSON round trip yields what clients see, in a copy that the producer cannot mutate.
  const value = JSON.parse(text) as object;
  const patch = last && { of: last.id, text: JSON.stringify(patchOf(last.value, value)) };
  return { id: Symbol(), value, text, patch: patch && patch.text.length < text.length ? patch : null };
}
