import type { FastifyInstance } from "fastify";

import { NATIVE_PREFIX } from "#shared/contract/native-request.ts";
import { isRecord } from "#shared/lib/json.ts";

// Serves the CLI and the dashboard of 0.6.0 during a rolling upgrade. Delete this file in 0.8.0.

/** The body fields that those clients send under an old name, and their current names. */
const RENAMED: ReadonlyMap<string, Readonly<Record<string, string>>> = new Map([
  [`POST ${NATIVE_PREFIX}/databases`, { copies: "replicas", promise: "durability" }],
  [`PATCH ${NATIVE_PREFIX}/databases/sets/:set`, { copies: "replicas", promise: "durability" }],
  [`POST ${NATIVE_PREFIX}/databases/sets/:set/scale`, { copies: "replicas" }],
]);

/** Renames the old fields before validation. One that comes with its current name stays, and is refused as unknown. */
export function acceptOldRequestFields(app: FastifyInstance): void {
  app.addHook("preValidation", ({ body, method, routeOptions }, _reply, done) => {
    if (!isRecord(body)) return done();
    for (const [old, current] of Object.entries(RENAMED.get(`${method} ${routeOptions.url}`) ?? {})) {
      if (!(old in body) || current in body) continue;
      body[current] = body[old];
      delete body[old];
    }
    done();
  });
}
