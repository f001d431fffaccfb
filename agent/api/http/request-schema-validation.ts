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
    lazyValidator(() => {
      if (httpPart !== "body")
        return (coercing ??= new Ajv({ ...COMMON, coerceTypes: "array" })).compile(schema as object);
      const check = (strict ??= new Ajv({ ...COMMON, coerceTypes: false })).compile(schema as object);
      return NULL_TOLERANT_PATHS.test(url)
        ? ignoringEmptyValues(check, { texts: BOOTSTRAP.test(url) })
        : check;
    }),
  );
  // A route's first response compiles a validator for each union in it, which blocks the event loop.
  const serializerOf = SerializerSelector()(
    {},
    { ajv: { meta: false, messages: false, code: { optimize: false } } },
  );
  app.setSerializerCompiler(({ httpStatus = "", ...response }) => {
    let write: ReturnType<typeof serializerOf> | null = null;
    return (value) => (write ??= serializerOf({ ...response, httpStatus }))(value);
  });
}

type Check = ((value: unknown) => unknown) & { errors?: ValidateFunction["errors"] };

/** Compiles a schema on first use, so that hundreds of them do not delay startup. */
function lazyValidator(compile: () => Check) {
  let check: Check | null = null;
  const validate = (value: unknown): boolean => {
    check ??= compile();
    const isValid = check(value) === true;
    validate.errors = check.errors ?? null;
    return isValid;
  };
  validate.errors = null as NonNullable<ValidateFunction["errors"]> | null;
  return validate;
}

/** Paths where client templates send null for unset fields. The other APIs define their own meaning of null. */
const NULL_TOLERANT_PATHS = /^\/(v1|bootstrap|muster)\//;
/** Bootstrap paths, where an empty string in the request body means unset, as null does. */
const BOOTSTRAP = /^(\/v1)?\/boo(t)?strap\//;
/** Limit on empty fields dropped from a request body; more than the number of fields in any body. */
const DROPPED_FIELDS_MAX = 256;

/** Wraps a validator to treat null, and optionally the empty string, as omitted where the schema rejects it. */
function ignoringEmptyValues(check: ValidateFunction, { texts }: { readonly texts: boolean }) {
  const validate = (body: unknown): boolean => {
    for (let dropped = 0; !check(body); dropped += 1) {
      validate.errors = check.errors ?? null;
      const found = (check.errors ?? []).some(({ instancePath }) => dropIfEmpty(body, instancePath, texts));
      if (!found || dropped === DROPPED_FIELDS_MAX) return false;
    }
    return true;
  };
  validate.errors = null as NonNullable<ValidateFunction["errors"]> | null;
  return validate;
}

/** Removes the value at a JSON pointer if it counts as unset. Returns whether it did. */
function dropIfEmpty(body: unknown, pointer: string, texts: boolean): boolean {
  const steps = pointer.split("/").slice(1);
  const last = steps.pop();
  let parent = body;
  for (const step of steps) parent = isContainer(parent) ? parent[step] : undefined;
  if (last === undefined || !isContainer(parent) || !Object.hasOwn(parent, last)) return false;
  const value = parent[last];
  if (value !== null && !(texts && value === "")) return false;
  if (Array.isArray(parent)) parent.splice(Number(last), 1);
  else delete parent[last];
  return true;
}

function isContainer(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}
