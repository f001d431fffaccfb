import { brotliDecompressSync, gunzipSync, inflateSync, type ZlibOptions } from "node:zlib";

import { SerializerSelector } from "@fastify/fast-json-stringify-compiler";
import { Ajv, type ValidateFunction } from "ajv";
import type { FastifyInstance } from "fastify";

import { AppError } from "#shared/errors/app-error.ts";
import { nestsDeeperThan } from "#shared/lib/depth.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { faultIn } from "#shared/lib/json-place.ts";
import { HTTP_BODY_BYTES_MAX, JSON_DEPTH_MAX } from "#shared/lib/limits.ts";
import { lostNumber } from "#shared/lib/lost-numbers.ts";
import { textOf } from "#shared/lib/text-bytes.ts";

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

/** Reads every body as JSON, whatever its Content-Type says: scripts call with `curl -d`, which says it is a form. */
export function registerJsonBodies(app: FastifyInstance): void {
  const parse = app.getDefaultJsonParser("error", "error");
  app.removeAllContentTypeParsers();
  // By its own name it is found at once; the star is for bodies of which nothing is said.
  app.addContentTypeParser(["application/json", "*"], { parseAs: "buffer" }, (request, body, done) => {
    let text: string;
    try {
      text = textIn(Buffer.from(body), request.headers["content-encoding"]);
    } catch (error) {
      return done(error as Error);
    }
    // A DELETE with a Content-Type and nothing in it is no mistake worth refusing.
    if (text.trim() === "") return done(null, undefined);
    void parse(request, text, (error, value) => {
      // Each level takes two brackets, so that a short text need not be looked through.
      if (error === null && text.length > 2 * JSON_DEPTH_MAX && nestsDeeperThan(value, JSON_DEPTH_MAX)) {
        const rule = `must not nest deeper than ${JSON_DEPTH_MAX} levels`;
        return done(new AppError("bad_request", { field: "body", rule }));
      }
      if (error !== null && isJson(text)) {
        const rule = "must not have the keys __proto__ or constructor.prototype";
        return done(new AppError("bad_request", { field: "body", rule }));
      }
      if (error !== null) {
        const rule = `must be valid JSON; the first mistake is in ${faultIn(text)?.place ?? "it"}`;
        return done(new AppError("bad_request", { field: "body", rule }));
      }
      const lost = lostNumber(text);
      if (lost !== null) {
        const rule = `the number ${lost.slice(0, 40)} cannot be kept as it is; write it as a text, or shorter`;
        return done(new AppError("bad_request", { field: "body", rule }));
      }
      done(null, value);
    });
  });
  // A Content-Type that cannot even be read would otherwise be refused before a parser is asked.
  app.addHook("onRequest", (request, _reply, done) => {
    if (request.raw.headers["content-type"] !== undefined) {
      request.raw.headers["content-type"] = "application/json";
    }
    done();
  });
}

/** RFC 9110, section 8.4.1. */
const UNPACK: Readonly<Record<string, (packed: Buffer, options: ZlibOptions) => Buffer>> = {
  gzip: gunzipSync,
  "x-gzip": gunzipSync,
  deflate: inflateSync,
  br: brotliDecompressSync,
};

/** A body as text, unpacked. Throws bad_request or too_large. */
function textIn(body: Buffer, encoding = "identity"): string {
  const bytes = unpacked(body, encoding.trim().toLowerCase());
  try {
    return textOf(bytes);
  } catch {
    throw new AppError("bad_request", { field: "body", rule: "must be UTF-8 (RFC 8259, section 8.1)" });
  }
}

function unpacked(body: Buffer, encoding: string): Buffer {
  if (encoding === "identity" || encoding === "") return body;
  const unpack = Object.hasOwn(UNPACK, encoding) ? UNPACK[encoding] : undefined;
  const bad = (rule: string): AppError => new AppError("bad_request", { field: "Content-Encoding", rule });
  if (unpack === undefined) throw bad(`must be one of ${Object.keys(UNPACK).join(", ")}, or left out`);
  try {
    return unpack(body, { maxOutputLength: HTTP_BODY_BYTES_MAX });
  } catch (error) {
    if (errorCode(error) === "ERR_BUFFER_TOO_LARGE")
      throw new AppError("too_large", { what: "the body", limit_bytes: HTTP_BODY_BYTES_MAX });
    throw bad(`says ${encoding}, and the body is not packed so`);
  }
}

/** Fastify's parser tells a forbidden key and broken JSON by one error. */
function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
