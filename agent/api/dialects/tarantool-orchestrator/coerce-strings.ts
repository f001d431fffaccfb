import type { FastifyInstance } from "fastify";

import { RebalancerOptions } from "#shared/model/sharding.ts";

const NUMBERS: ReadonlySet<string> = new Set([
  "bucket_count",
  "zone_id",
  "weight",
  ...Object.keys(RebalancerOptions.properties),
]);
const FLAGS: ReadonlySet<string> = new Set(["force", "master", "off"]);

/**
 * Coerces strings in numeric and boolean fields, because templates such as Ansible's turn every value into a string.
 * Other strings are left for validation. `cfg` is skipped, as engine options may be real strings.
 */
export function registerStringCoercion(app: FastifyInstance): void {
  app.addHook("preValidation", (request, _reply, done) => {
    request.body = coerce(request.body, "");
    done();
  });
}

export function coerceNumber(value: unknown): unknown {
  return typeof value === "string" && /^\s*\d{1,15}(?:\.\d{1,15})?\s*$/.test(value) ? Number(value) : value;
}

function coerce(value: unknown, key: string): unknown {
  if (typeof value === "string") {
    if (NUMBERS.has(key)) return coerceNumber(value);
    return FLAGS.has(key) && /^\s*(?:true|false)\s*$/i.test(value) ? /true/i.test(value) : value;
  }
  if (Array.isArray(value)) return value.map((part) => coerce(part, key));
  if (typeof value !== "object" || value === null || key === "cfg") return value;
  const fields = value as Record<string, unknown>;
  for (const name of Object.keys(fields)) fields[name] = coerce(fields[name], name);
  return fields;
}
