import { brotliDecompressSync, gunzipSync, inflateSync, type ZlibOptions } from "node:zlib";

import type { FastifyInstance, FastifyRequest } from "fastify";

import type { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";
import { callerOf, quotaKeyOf, sourceOf } from "#agent/api/auth/caller-network-origin.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { textNestsDeeperThan } from "#shared/lib/json-depth.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { findJsonError } from "#shared/lib/lenient-json.ts";
import { JSON_DEPTH_MAX } from "#shared/lib/limits.ts";
import { findLossyNumber } from "#shared/lib/json-precision.ts";
import type { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { decodeTextFile } from "#shared/lib/decode-text.ts";
import { isTrusted } from "./caller-reach.ts";

declare module "fastify" {
  interface FastifyContextConfig {
    /** Set for a route whose body is not JSON. Its handler gets a `Buffer`. */
    readonly takesBytes?: true;
  }
}

/** Request bodies up to this size do not count towards the limit on concurrent large bodies. */
const SMALL_BYTES_MAX = 4096;
/** Locating a syntax error costs many times as much as parsing, so longer bodies are refused without a line and column. */
const LOCATED_CHARS_MAX = 128 * 1024;

/** The processor time and memory for request bodies, shared by all dialects. */
export interface BodyBudget {
  readonly parsing: WorkQueue;
  readonly largeBodies: FairShareLimiter;
}

/** Parses every body as JSON regardless of Content-Type, because `curl -d` declares a form. */
export function registerJsonBodies(app: FastifyInstance, { parsing, largeBodies }: BodyBudget): void {
  const parse = app.getDefaultJsonParser("error", "error");
  app.removeAllContentTypeParsers();
  // Naming the JSON type speeds up the parser lookup; `*` covers bodies without a Content-Type.
  app.addContentTypeParser(["application/json", "*"], { parseAs: "buffer" }, (request, body, done) => {
    // Unknown paths are unauthenticated and have no handler, so their bodies are not parsed.
    if (request.is404) return done(null, undefined);
    if (request.routeOptions.config.takesBytes) return done(null, body);
    parsing.run(sourceOf(callerOf(request)), () => {
      if (request.response?.closed === true)
        return done(badBody("was not read because the client disconnected"));
      let text: string;
      try {
        text = decodeBody(body as Buffer, request);
      } catch (error) {
        return done(error as Error);
      }
      // Tolerate an empty body with a Content-Type, as on a DELETE.
      if (text.trim() === "") return done(null, undefined);
      if (textNestsDeeperThan(text, JSON_DEPTH_MAX))
        return done(badBody(`must not nest deeper than ${JSON_DEPTH_MAX} levels`));
      void parse(request, text, (error, value) =>
        done(error === null ? numberError(text) : syntaxError(text), value),
      );
    });
  });
  app.addHook("preParsing", (request, reply, _payload, done) => {
    // Fastify would reject a malformed Content-Type before calling any parser.
    if (request.raw.headers["content-type"] !== undefined)
      request.raw.headers["content-type"] = "application/json";
    if (!needsSlot(request) || reply.raw.closed) return done();
    const release = largeBodies.take(quotaKeyOf(request));
    if (release === null)
      return done(new AppError("overloaded", { what: "the number of concurrent large requests" }));
    reply.raw.once("close", release);
    done();
  });
}

function needsSlot(request: FastifyRequest): boolean {
  if (isTrusted(request)) return false;
  const { headers } = request;
  const hasUnknownSize = "transfer-encoding" in headers || "content-encoding" in headers;
  return hasUnknownSize || Number(headers["content-length"]) > SMALL_BYTES_MAX;
}

function badBody(rule: string): AppError {
  return new AppError("bad_request", { field: "body", rule });
}

function syntaxError(text: string): AppError {
  if (isJson(text)) return badBody("must not have the keys __proto__ or constructor.prototype");
  const error = text.length > LOCATED_CHARS_MAX ? null : findJsonError(text);
  return badBody(`must be valid JSON${error === null ? "" : `; the first error is at ${error.location}`}`);
}

function numberError(text: string): AppError | null {
  const lossy = findLossyNumber(text)?.slice(0, 40);
  if (lossy === undefined) return null;
  return badBody(`the number ${lossy} cannot be stored exactly; send it as a string, or with fewer digits`);
}

/** Request body decompressors by Content-Encoding (RFC 9110, section 8.4.1). */
const DECOMPRESSORS: Readonly<Record<string, (packed: Buffer, options: ZlibOptions) => Buffer>> = {
  gzip: gunzipSync,
  "x-gzip": gunzipSync,
  deflate: inflateSync,
  br: brotliDecompressSync,
};

function decodeBody(body: Buffer, request: FastifyRequest): string {
  const encoding = request.headers["content-encoding"]?.trim().toLowerCase();
  const bytes = encoding === undefined ? body : decompress(body, encoding, request.routeOptions.bodyLimit);
  try {
    return decodeTextFile(bytes);
  } catch {
    throw badBody("must be UTF-8 (RFC 8259, section 8.1)");
  }
}

function decompress(body: Buffer, encoding: string, bytesMax: number): Buffer {
  if (encoding === "identity" || encoding === "") return body;
  const unpack = Object.hasOwn(DECOMPRESSORS, encoding) ? DECOMPRESSORS[encoding] : undefined;
  const bad = (rule: string): AppError => new AppError("bad_request", { field: "Content-Encoding", rule });
  if (unpack === undefined) throw bad(`must be one of ${Object.keys(DECOMPRESSORS).join(", ")}, or omitted`);
  try {
    return unpack(body, { maxOutputLength: bytesMax });
  } catch (error) {
    if (errorCode(error) === "ERR_BUFFER_TOO_LARGE")
      throw new AppError("too_large", { what: "the body", limit_bytes: bytesMax });
    throw bad(`is ${encoding}, but the body is not valid ${encoding} data`);
  }
}

/** Distinguishes a forbidden key from invalid JSON; Fastify's parser raises one error for both. */
function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
