import { object } from "#agent/api/openapi/operation.ts";
import type { Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { NewZone, WarningsResponse, ZoneList, ZoneWeights } from "#shared/contract/tarantool-orchestrator.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { isRecord } from "#shared/lib/json.ts";

import { coerceNumber } from "./coerce-strings.ts";
import { READ_WEIGHTS, READ_ZONE, READ_ZONES, WRITE, defineRoutes } from "./route-access.ts";
import { WeightsBody, ZoneBody, ZonePath } from "./body-schemas.ts";
import { DONE, ok, toZoneId, warningsOf } from "./response-views.ts";
import { enveloped, NO_DATA } from "./operation-docs.ts";
import { zonesById } from "#shared/registry/queries/staged-configuration.ts";

// The records that If-Match is checked against.
const ZONES: Target = { topic: "zones", id: "" };
const WEIGHTS: Target = { topic: "weights", id: "" };
const zone = (id: number): Target => ({ topic: "zones", id: String(id) });

/** Zones and their weights: Orchestrator API reference, "Configuring the zones" and "Configuring the zone weights". */
export const zoneRoutes = defineRoutes("Zones", (route, { commands, queries }) => {
  route("POST /api/v1/zone", WRITE, { body: ZoneBody })
    .describe("createZone", "Create a zone", enveloped(NewZone))
    .handle(async (request) => {
      const name = validateZoneName(request.body.name);
      const { result } = await commands.submit({ type: "zone.create", name }, writeContext(request, ZONES));
      return ok({ id: result.value.id, name });
    });

  route("GET /api/v1/zone", READ_ZONES)
    .describe("listZones", "List zones", enveloped(ZoneList))
    .handle(async () => ok(zonesById(queries.registry)));

  // Returns a list even for one zone: the reference has one sample for "the specified zone or all the zones".
  route("GET /api/v1/zone/:zone", READ_ZONE, { params: ZonePath })
    .describe("getZone", "Get a zone, as a list with one item", enveloped(ZoneList))
    .handle(async ({ params }) => {
      const found = queries.registry.zones.get(toZoneId(params.zone));
      if (found === undefined) throw new AppError("zone_not_found", { zone: params.zone });
      return ok([found]);
    });

  route("PUT /api/v1/zone/:zone", WRITE, { params: ZonePath, body: ZoneBody })
    .describe("renameZone", "Rename a zone", NO_DATA)
    .handle(async (request) => {
      const id = toZoneId(request.params.zone);
      const name = validateZoneName(request.body.name);
      await commands.submit({ type: "zone.rename", id, name }, writeContext(request, zone(id)));
      return DONE;
    });

  route("DELETE /api/v1/zone/:zone", WRITE, { params: ZonePath })
    .describe("deleteZone", "Delete a zone that has no nodes", NO_DATA)
    .handle(async (request) => {
      const id = toZoneId(request.params.zone);
      await commands.submit({ type: "zone.delete", id }, writeContext(request, zone(id)));
      return DONE;
    });

  route("POST /api/v1/zones/weights", WRITE, { body: WeightsBody })
    .describe("setWeights", "Replace all distances between zones")
    .with(enveloped(WarningsResponse, { body: object({ weights: ZoneWeights }) }))
    .handle(async (request) => {
      const weights = parseWeights(request.body.weights);
      await commands.submit({ type: "zones.set_weights", weights }, writeContext(request, WEIGHTS));
      const warnings = warningsOf(weights);
      return warnings.length === 0 ? DONE : ok({ warnings });
    });

  route("GET /api/v1/zones/weights", READ_WEIGHTS)
    .describe("getWeights", "Get the distances between zones, by zone ID", enveloped(ZoneWeights))
    .handle(async () => ok(queries.registry.weights));
});

/** Parses a map of zone id to zone id to distance (≥ 0). Throws `zones_weights_error`. */
function parseWeights(given: unknown): Record<string, Record<string, number>> {
  const invalid = (reason: string): AppError => new AppError("zones_weights_error", { reason });
  if (!isRecord(given))
    throw invalid("the weights must be a nested map: source zone, then target zone, then a number");
  const rows = Object.entries(given).map(([from, row]) => {
    if (!isRecord(row)) throw invalid(`the weights of the zone ${from} must be a map from zones to numbers`);
    const distances = Object.entries(row).map(([to, raw]) => {
      const weight = coerceNumber(raw);
      if (typeof weight === "number" && weight >= 0) return [to, weight] as const;
      throw invalid(`the weight from zone ${from} to zone ${to} must be a number, 0 or more`);
    });
    return [from, Object.fromEntries(distances)] as const;
  });
  return Object.fromEntries(rows);
}

/** Requires a zone name that prints unambiguously on one line. */
function validateZoneName(name: string): string {
  if (/[\p{Cc}\p{Cs}\p{Bidi_Control}]/u.test(name) || name.trim() === "") {
    const rule = "must be visible text on one line: not blank, without control characters";
    throw new AppError("bad_request", { field: "name", rule });
  }
  return name;
}
