import { byText } from "#shared/lib/canonical-json.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Rack IDs are case-insensitive, per Redis Enterprise's documentation of rack-zone awareness. */
export function isSameRack(a: string, b: string): boolean {
  return a.toLowerCase() === b.toLowerCase();
}

export function rackIds(state: Pick<RegistryState, "members">): readonly string[] {
  const ids = [...state.members.values()].flatMap(({ rack_id }) => (rack_id === null ? [] : [rack_id]));
  return [...new Set(ids)].toSorted(byText);
}

/** Returns the existing spelling of a rack ID, or the input if the rack is new. */
export function spellingInUse(state: Readonly<RegistryState>, rackId: string): string {
  return rackIds(state).find((known) => isSameRack(known, rackId)) ?? rackId;
}
