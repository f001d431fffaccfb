import { Type } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { REFUSAL_NAMES_MAX, ZONE_NAME_CHARS_MAX, ZONES_MAX } from "#shared/registry/limits.ts";
import { Weights } from "#shared/registry/records/zone.ts";
import { done, refuse, recordSet, recordDeleted, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const ZoneName = Type.String({ minLength: 1, maxLength: ZONE_NAME_CHARS_MAX });
const WEIGHTS = recordSet("weights", "");

/** Creates a zone and returns `{ id }`. IDs are sequential from 1 and never reused. */
const createZone = rule({ name: ZoneName }, (state, { name }) => {
  if (idOfName(state, name) !== undefined) return refuse("zone_exists", { name });
  if (state.zones.size >= ZONES_MAX) return refuse("limit_reached", { what: "zones", limit: ZONES_MAX });
  const id = state.nextZoneId;
  state.nextZoneId += 1;
  state.zones.set(id, { id, name });
  return done([recordSet("zones", String(id))], { id });
});

const renameZone = rule({ id: Type.Integer(), name: ZoneName }, (state, { id, name }) => {
  if (!state.zones.has(id)) return refuse("zone_not_found", { zone: String(id) });
  const holder = idOfName(state, name);
  if (holder !== undefined && holder !== id) return refuse("zone_exists", { name });
  if (holder === id) return done([]);
  state.zones.set(id, { id, name });
  return done([recordSet("zones", String(id))]);
});

const deleteZone = rule({ id: Type.Integer() }, (state, { id }) => {
  const zone = String(id);
  if (!state.zones.has(id)) return refuse("zone_not_found", { zone });
  const nodes = [...state.nodes.values()].filter(({ zoneId }) => zoneId === id).map(({ uuid }) => uuid);
  if (nodes.length > 0) {
    return refuse("zone_in_use", { zone, nodes: nodes.toSorted(byText).slice(0, REFUSAL_NAMES_MAX) });
  }
  state.zones.delete(id);
  const touched: Touched[] = [recordDeleted("zones", zone)];
  if (Object.entries(state.weights).some(([from, row]) => from === zone || Object.hasOwn(row, zone))) {
    state.weights = Object.fromEntries(
      Object.entries(state.weights)
        .filter(([from]) => from !== zone)
        .map(([from, row]) => [from, Object.fromEntries(Object.entries(row).filter(([to]) => to !== zone))]),
    );
    touched.push(WEIGHTS);
  }
  return done(touched);
});

/**
 * Replaces the zone distance matrix (Orchestrator API reference). Distances may be one-way. A zone's distance to itself
 * must be absent or 0, as vshard requires.
 */
const setWeights = rule({ weights: Weights }, (state, { weights }) => {
  const ids = new Set(Object.entries(weights).flatMap(([from, row]) => [from, ...Object.keys(row)]));
  const unknown = [...ids].filter((id) => !isZone(state, id)).toSorted(byText);
  if (unknown.length > 0) {
    return refuse("zones_weights_error", { reason: `these zones do not exist: ${formatIds(unknown)}` });
  }
  const nonzeroSelfWeights = Object.keys(weights)
    .filter((id) => (weights[id]?.[id] ?? 0) !== 0)
    .toSorted(byText);
  if (nonzeroSelfWeights.length > 0) {
    const reason = `the weight of a zone to itself must be absent or 0: ${formatIds(nonzeroSelfWeights)}`;
    return refuse("zones_weights_error", { reason });
  }
  state.weights = weights;
  return done([WEIGHTS]);
});

function idOfName(state: RegistryState, name: string): number | undefined {
  return state.zones.values().find((zone) => zone.name === name)?.id;
}

/** Accepts only canonical decimal zone IDs (`1`, not `01`), so that no zone appears twice in the matrix. */
function isZone(state: RegistryState, id: string): boolean {
  return /^[1-9]\d{0,15}$/.test(id) && state.zones.has(Number(id));
}

function formatIds(ids: readonly string[]): string {
  const named = ids.slice(0, REFUSAL_NAMES_MAX).map((id) => JSON.stringify(id.slice(0, REFUSAL_NAMES_MAX)));
  return named.join(", ") + (ids.length > named.length ? ", …" : "");
}

export const zoneRules = {
  "zone.create": createZone,
  "zone.rename": renameZone,
  "zone.delete": deleteZone,
  "zones.set_weights": setWeights,
};
