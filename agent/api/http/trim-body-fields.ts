import type { FastifyInstance } from "fastify";

/**
 * Trims these string or string list fields before validation, since values from tables and scripts often carry
 * whitespace. Subtrees named in `whole` are left untouched.
 */
export function trimBodies(
  app: FastifyInstance,
  { fields, whole = [] }: { readonly fields: readonly string[]; readonly whole?: readonly string[] },
): void {
  const trim = (value: unknown): unknown => {
    if (typeof value === "string") return value.trim();
    return Array.isArray(value) ? value.map(trim) : value;
  };
  const visit = (value: unknown): void => {
    if (typeof value !== "object" || value === null) return;
    const holder = value as Record<string, unknown>;
    for (const [key, part] of Object.entries(holder)) {
      if (whole.includes(key)) continue;
      if (!Array.isArray(value) && fields.includes(key)) holder[key] = trim(part);
      visit(part);
    }
  };
  app.addHook("preValidation", (request, _reply, done) => {
    if (!Buffer.isBuffer(request.body)) visit(request.body);
    done();
  });
}
