import { SerializerSelector } from "@fastify/fast-json-stringify-compiler";
import { Ajv, type ValidateFunction } from "ajv";
import type { FastifyInstance } from "fastify";

const COMMON = {
  removeAdditional: false,
  useDefaults: true,
  allErrors: false,
  // Both checks are about the style of schemas; TypeBox's are correct and fail them.
  strictTypes: false,
  strictTuples: false,
  // Checking our own schemas against the schema of schemas takes longer than all else in building the server.
  validateSchema: false,
  meta: false,
} as const;

/**
 * Validation by TypeBox schemas, which are JSON Schema. Texts become numbers and booleans in parameters, queries and
 * headers only, where everything is text; in a body a wrong type is the caller's error.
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

/** Hundreds of schemas are compiled with the first request that needs each, not before the agent can start. */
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

/** Where templates fill in null for what is not set. The documents of the other dialects say what null means in them. */
const FROM_TEMPLATES = /^\/(v1|bootstrap|muster)\//;
/** Where they fill in an empty text as well. */
const BOOTSTRAP = /^(\/v1)?\/boo(t)?strap\//;
/** More than any body of ours has fields. */
const NOTHINGS_MAX = 256;

/** Takes null, and with `texts` an empty text, for "not given" wherever the schema has no use for it. */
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

/** Takes the value at this JSON pointer out of the body if it is nothing. */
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
