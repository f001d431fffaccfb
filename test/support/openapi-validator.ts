import { Ajv2020 } from "ajv/dist/2020.js";
import type { FastifyInstance, FastifyRequest } from "fastify";

import { serverOf } from "#agent/api/dialect-servers.ts";
import { isDryRun } from "#agent/api/http/dry-run.ts";
import { documentOf, templateOf, type Document } from "#agent/api/openapi/document-builder.ts";
import { DESCRIPTIONS } from "#agent/api/openapi/render-api-docs.ts";
import { type Json } from "#agent/api/openapi/schema-converter.ts";
import type { Route } from "#agent/api/http/route-table.ts";
import { isRecord } from "#shared/lib/json.ts";

/** An HTTP request and its response. */
interface Exchange {
  readonly method: string;
  /** The route's OpenAPI path template. */
  readonly path: string;
  readonly status: number;
  /** The request body. */
  readonly body?: unknown;
  readonly response: string;
}

/** Validates requests and responses against an OpenAPI document. */
class OpenApiValidator {
  readonly #document: Document;
  readonly #ajv = new Ajv2020({
    strict: false,
    validateSchema: false,
    validateFormats: false,
    code: { optimize: false },
    inlineRefs: false,
  });

  constructor(document: Document) {
    this.#document = document;
    this.#ajv.addSchema(document, "document");
  }

  validate({ method, path, status, body, response }: Exchange): string[] {
    const at = ["paths", path, method.toLowerCase()];
    const responses = this.#at([...at, "responses"]);
    if (responses === undefined) return [];
    // An error status that the document does not list uses the schema of status 400.
    const key = [String(status), status < 400 ? "2XX" : "400"].find((one) => one in responses);
    const violations =
      key === undefined
        ? ["this status is not told"]
        : this.#validateResponse([...at, "responses", key], response);
    if (status < 300 && body !== undefined && body !== null)
      violations.push(...this.#validateValue("request", [...at, "requestBody", ...JSON_BODY], body));
    return violations.map((violation) => `${method} ${path} ${status}: ${violation}`);
  }

  #validateResponse(place: readonly string[], response: string): string[] {
    const reference = this.#at(place)?.["$ref"];
    const at = typeof reference === "string" ? reference.split("/").slice(1) : place;
    if (response === "") return [];
    if (this.#at([...at, "content"]) === undefined) return ["the answer has a body, and none is told"];
    if (this.#at([...at, ...JSON_BODY]) === undefined || response.startsWith("<!")) return [];
    return this.#validateValue("answer", [...at, ...JSON_BODY], JSON.parse(response));
  }

  #validateValue(what: string, at: readonly string[], value: unknown): string[] {
    if (this.#at(at) === undefined) return [];
    const pointer = at.map((step) => encodeURIComponent(step.replaceAll("/", "~1"))).join("/");
    const check = this.#ajv.getSchema(`document#/${pointer}`);
    if (check?.(value) === true) return [];
    return [
      `${this.#ajv.errorsText(check?.errors, { dataVar: what })} in ${JSON.stringify(value).slice(0, 600)}`,
    ];
  }

  #at(steps: readonly string[]): Json | undefined {
    const found = steps.reduce<unknown>(
      (part, step) => (isRecord(part) ? part[step] : undefined),
      this.#document,
    );
    return isRecord(found) ? found : undefined;
  }
}

const JSON_BODY = ["content", "application/json", "schema"];

/** Maximum number of responses recorded per route and status in one test. */
const EXCHANGES_MAX = 8;
const BYTES_MAX = 64 * 1024;
/** Validators cached by API name and route count, because options change the set of routes. */
const validators = new Map<string, OpenApiValidator>();

/** Records server responses, so that every API test also checks the OpenAPI document. */
export class ResponseRecorder {
  readonly #seen = new Map<string, { app: FastifyInstance; route: Route; all: Omit<Exchange, "path">[] }>();

  record(app: FastifyInstance, request: FastifyRequest, status: number, payload: unknown): void {
    if (isDryRun(request)) return;
    const { method, routeOptions, body } = request;
    const key = `${method} ${routeOptions.url} ${status}`;
    const route =
      this.#seen.get(key)?.route ??
      app.declared.find((one) => one.method === method && one.url === routeOptions.url);
    const response = status === 204 ? "" : (payload ?? "");
    if (route === undefined || !(typeof response === "string" || Buffer.isBuffer(response))) return;
    const seen = this.#seen.get(key) ?? { app, route, all: [] };
    this.#seen.set(key, seen);
    // A request body that the route's schema has validated already matches the OpenAPI document.
    const requestBody = route.schema.body === undefined && { body: withoutNulls(body) };
    if (seen.all.length < EXCHANGES_MAX && response.length <= BYTES_MAX)
      seen.all.push({ method, status, response: response.toString(), ...requestBody });
  }

  /** Returns the mismatches between the recorded traffic and the OpenAPI documents. */
  violations(): string[] {
    return [...this.#seen.values()].flatMap(({ app, route, all }) => {
      const name = serverOf(route.url);
      const path = templateOf(DESCRIPTIONS[name], route);
      const key = `${name} ${app.declared.length}`;
      const validator =
        validators.get(key) ?? new OpenApiValidator(documentOf(DESCRIPTIONS[name], app.declared));
      validators.set(key, validator);
      return path === null ? [] : all.flatMap((exchange) => validator.validate({ ...exchange, path }));
    });
  }
}

export function recordResponses(app: FastifyInstance, recorder: () => ResponseRecorder): void {
  app.addHook("onSend", (request, reply, payload, done) => {
    recorder().record(app, request, reply.statusCode, payload);
    done();
  });
}

/** Removes null fields, because the OpenAPI documents state only in prose that null means omitted. */
function withoutNulls(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutNulls);
  if (!isRecord(value)) return value;
  const given = Object.entries(value).filter(([, part]) => part !== null);
  return Object.fromEntries(given.map(([key, part]) => [key, withoutNulls(part)]));
}
