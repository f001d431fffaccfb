import { SerializerSelector } from "@fastify/fast-json-stringify-compiler";
import { Ajv, type ValidateFunction } from "ajv";
import type { FastifyInstance } from "fastify";

const COMMON = {
  removeAdditional: false,
  useDefaults: true,
  allErrors: false,
  // These two Ajv checks concern schema style, and reject valid TypeBox schemas.
  strictTypes: false,
  strictTuples: false,
  // Meta-schema validation would be the slowest part of building the server.
  validateSchema: false,
  meta: false,
} as const;

/**
 * Validates requests against TypeBox (JSON Schema) schemas. Coerces strings in path parameters, queries and headers,
 * but not in bodies.
 */
export function registerValidation(app: FastifyInstance): void {
  let strict: Ajv | undefined;
  let coercing: Ajv | undefined;
  app.setValidatorCompiler(({ schema, httpPart, url }) =>
    onFirstUse(() => {
      if (httpPart !== "body")
        return (coercing ??= new Ajv({ ...COMMON, coerceTypes: "array" })).compile(schema as object);
      const check = (strict ??= new Ajv({ ...COMMON, coerceTypes: false })).compile(schema as object);
      return FROM_TEMPLATES.test(url) ? withoutNothing(check, { texts: BOOTSTRAP.test(url) }) : check;
    }),
  );
  const serializerOf = SerializerSelector()({}, {});
  app.setSerializerCompiler(({ httpStatus = "", ...answer }) => {
    let write: ReturnType<typeof serializerOf> | null = null;
    return (value) => (write ??= serializerOf({ ...answer, httpStatus }))(value);
  });
}

type Check = ((value: unknown) => unknown) & { errors?: ValidateFunction["errors"] };

/** Compiles a schema on first use, so that hundreds of them do not delay startup. */
function onFirstUse(compile: () => Check) {
  let check: Check | null = null;
  const judge = (value: unknown): boolean => {
    check ??= compile();
    const isGood = check(value) === true;
    judge.errors = check.errors ?? null;
    return isGood;
  };
  judge.errors = null as NonNullable<ValidateFunction["errors"]> | null;
  return judge;
}

/** Paths where client templates send null for unset fields. The other APIs define their own meaning of null. */
const FROM_TEMPLATES = /^\/(v1|bootstrap|muster)\//;
/** Paths where an empty string also means unset. */
const BOOTSTRAP = /^(\/v1)?\/boo(t)?strap\//;
/** Exceeds the number of fields in any request body. */
const NOTHINGS_MAX = 256;

/** Treats null, and with `texts` the empty string, as omitted wherever the schema rejects it. */
function withoutNothing(check: ValidateFunction, { texts }: { readonly texts: boolean }) {
  const judge = (body: unknown): boolean => {
    for (let dropped = 0; !check(body); dropped += 1) {
      judge.errors = check.errors ?? null;
      const found = (check.errors ?? []).some(({ instancePath }) => dropNothing(body, instancePath, texts));
      if (!found || dropped === NOTHINGS_MAX) return false;
    }
    return true;
  };
  judge.errors = null as NonNullable<ValidateFunction["errors"]> | null;
  return judge;
}

/** Removes the value at a JSON pointer if it counts as unset. Returns whether it did. */
function dropNothing(body: unknown, pointer: string, texts: boolean): boolean {
  const steps = pointer.split("/").slice(1);
  const last = steps.pop();
  let holder = body;
  for (const step of steps) holder = isHolder(holder) ? holder[step] : undefined;
  if (last === undefined || !isHolder(holder) || !Object.hasOwn(holder, last)) return false;
  const value = holder[last];
  if (value !== null && !(texts && value === "")) return false;
  if (Array.isArray(holder)) holder.splice(Number(last), 1);
  else delete holder[last];
  return true;
}

function isHolder(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}
