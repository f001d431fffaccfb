import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import type { Commands, Queries, Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { zonesById } from "#shared/registry/queries/zones.ts";

import { coerceNumber } from "./coerce-strings.ts";
import { READ_WEIGHTS, READ_ZONE, READ_ZONES, WRITE } from "./route-access.ts";
import { WeightsBody, ZoneBody, ZonePath } from "./schemas.ts";
import { DONE, ok, toZoneId, warningsOf } from "./wire-format.ts";

// The records that If-Match is checked against.
const ZONES: Target = { topic: "zones", id: "" };
const WEIGHTS: Target = { topic: "weights", id: "" };
const zone = (id: number): Target => ({ topic: "zones", id: String(id) });

/** Zones and their weights: Orchestrator API reference, "Configuring the zones" and "Configuring the zone weights". */
export const zoneRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  app.post("/api/v1/zone", { config: WRITE, schema: { body: ZoneBody } }, async (request) => {
    const name = validateZoneName(request.body.name);
    const { result } = await commands.submit({ type: "zone.create", name }, writeContext(request, ZONES));
    return ok({ id: result.value.id, name });
  });

  app.get("/api/v1/zone", { config: READ_ZONES }, async () => ok(zonesById(queries.registry)));

  // Returns a list even for one zone: the reference has one sample for "the specified zone or all the zones".
  app.get("/api/v1/zone/:zone", { config: READ_ZONE, schema: { params: ZonePath } }, async ({ params }) => {
    const found = queries.registry.zones.get(toZoneId(params.zone));
    if (found === undefined) throw new AppError("zone_not_found", { zone: params.zone });
    return ok([found]);
  });

  app.put(
    "/api/v1/zone/:zone",
    { config: WRITE, schema: { params: ZonePath, body: ZoneBody } },
    async (request) => {
      const id = toZoneId(request.params.zone);
      const name = validateZoneName(request.body.name);
      await commands.submit({ type: "zone.rename", id, name }, writeContext(request, zone(id)));
      return DONE;
    },
  );

  app.delete("/api/v1/zone/:zone", { config: WRITE, schema: { params: ZonePath } }, async (request) => {
    const id = toZoneId(request.params.zone);
    await commands.submit({ type: "zone.delete", id }, writeContext(request, zone(id)));
    return DONE;
  });

  app.post("/api/v1/zones/weights", { config: WRITE, schema: { body: WeightsBody } }, async (request) => {
    const weights = parseWeights(request.body.weights);
    await commands.submit({ type: "zones.set_weights", weights }, writeContext(request, WEIGHTS));
    const warnings = warningsOf(weights);
    return warnings.length === 0 ? DONE : ok({ warnings });
  });

  app.get("/api/v1/zones/weights", { config: READ_WEIGHTS }, async () => ok(queries.registry.weights));
};

/** Parses a map of zone id to zone id to distance (≥ 0). Throws `zones_weights_error`. */
function parseWeights(given: unknown): Record<string, Record<string, number>> {
  const invalid = (reason: string): AppError => new AppError("zones_weights_error", { reason });
  const isMap = (value: unknown): value is Readonly<Record<string, unknown>> =>
    typeof value === "object" && value !== null && !Array.isArray(value);
  if (!isMap(given)) throw invalid("the weights must be a map from zones to maps from zones to numbers");
  const rows = Object.entries(given).map(([from, row]) => {
    if (!isMap(row)) throw invalid(`the weights of the zone ${from} must be a map from zones to numbers`);
    const distances = Object.entries(row).map(([to, raw]) => {
      const weight = coerceNumber(raw);
      if (typeof weight === "number" && weight >= 0) return [to, weight] as const;
      throw invalid(`the weight from zone ${from} to zone ${to} must be a number, 0 or more`);
    });
    return [from, Object.fromEntries(distances)] as const;
  });
  return Object.fromEntries(rows);
}

/** Requires a name that prints unambiguously on one line. */
function validateZoneName(name: string): string {
  if (/[\p{Cc}\p{Cs}\p{Bidi_Control}]/u.test(name) || name.trim() === "") {
    const rule = "must be visible text on one line: not blank, without control characters";
    throw new AppError("bad_request", { field: "name", rule });
  }
  return name;
}
