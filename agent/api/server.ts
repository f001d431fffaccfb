import { randomUUID } from "node:crypto";
import type { IncomingMessage } from "node:http";

import Fastify, { type FastifyInstance, type FastifyRequest, LogController } from "fastify";

import type { AccessAudit } from "#agent/api/access-audit.ts";
import { registerJsonBodies, type BodyBudget } from "#agent/api/bodies.ts";
import { registerBootstrapWaits, type BootstrapWaits } from "#agent/api/bootstrap-waits.ts";
import { registerDryRuns, withoutDryRun } from "#agent/api/dry-run.ts";
import type { GateKeeper } from "#agent/api/gate.ts";
import { registerHangUps } from "#agent/api/hang-up.ts";
import type { History } from "#agent/api/history.ts";
import { registerMeasure } from "#agent/api/measure.ts";
import { toStrayError } from "#agent/api/native/errors.ts";
import type { NativeDeps } from "#agent/api/native/index.ts";
import { registerReads, type Reads } from "#agent/api/reads.ts";
import { pathOf, registerRequestLog, RequestLog } from "#agent/api/request-log.ts";
import { collectRoutes, type RouteTable } from "#agent/api/routes.ts";
import { routedUrl } from "#agent/api/service-header.ts";
import { registerValidation } from "#agent/api/validation.ts";
import { wantsPage } from "#agent/api/web-pages.ts";
import { ErrorForms, sendError, type ToWire } from "#agent/api/wire.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { HTTP_BODY_BYTES_MAX, HTTP_URL_BYTES_MAX } from "#shared/lib/limits.ts";

export interface Common
  extends BodyBudget, Pick<NativeDeps, "queries" | "registry" | "clock" | "log" | "metrics"> {
  readonly accessAudit: AccessAudit;
  readonly keeper: GateKeeper;
  readonly history: History;
  readonly reads: Reads;
  readonly bootstrapWaits: BootstrapWaits;
}

/** Maximum length of a path parameter. */
const PARAM_CHARS_MAX = 1024;

/** Creates a server with all common hooks and no routes. `owns` selects the paths dispatched to it. */
export function createServer(common: Common, owns: (path: string) => boolean): FastifyInstance {
  const { keeper, log } = common;
  const forms = new ErrorForms();
  const formOf = (request: FastifyRequest): ToWire => forms.of(pathOf(request.url))?.toWire ?? toStrayError;
  const app = Fastify({
    loggerInstance: new RequestLog(() => log),
    logController: new LogController({ disableRequestLogging: true, requestIdLogLabel: "request" }),
    genReqId: requestId,
    bodyLimit: HTTP_BODY_BYTES_MAX,
    return503OnClosing: false,
    exposeHeadRoutes: false, // HEAD is added in agent/api/routes.ts.
    rewriteUrl: urlOf,
    routerOptions: { ignoreTrailingSlash: true, maxParamLength: PARAM_CHARS_MAX },
    // Malformed URLs bypass all routes and hooks.
    frameworkErrors: (error, request, reply) => void sendError(request, reply, formOf(request), error),
  }) as unknown as FastifyInstance; // The cast hides the concrete logger type.
  app.decorate("errorForms", forms);
  app.decorate("history", common.history);
  app.decorate("keeper", keeper);
  app.decorate("accessAudit", common.accessAudit);
  app.decorateRequest("claimedUser", null);
  app.decorateRequest("principal", null);
  const routes = collectRoutes(app, owns);

  registerHangUps(app);
  registerValidation(app);
  registerJsonBodies(app, common);
  registerHeaders(app);
  registerGate(app, keeper);
  registerDryRuns(app);
  registerBootstrapWaits(app, common);
  registerReads(app, common);
  registerRequestLog(app, common);
  registerMeasure(app, common.metrics);

  app.setErrorHandler((error, request, reply) => sendError(request, reply, formOf(request), error));
  app.setNotFoundHandler(async (request, reply) => {
    const error = await missing(request, forms, routes, keeper);
    return sendError(request, reply, formOf(request), error);
  });
  return app;
}

const ROOT = /^\/(?:\?|$)/;

/** Returns the URL used for routing. `/` is the dashboard for browsers and Ganeti's root for other clients. */
export function urlOf({ url = "/", headers }: Pick<IncomingMessage, "url" | "headers">): string {
  if (ROOT.test(url) && wantsPage(headers)) return "/muster/v1/dashboard";
  return routedUrl({ url: withSingleSlashes(withoutDryRun(url)), headers });
}

/** A client's base URL with a trailing slash produces paths such as `//v1/bootstrap`. */
function withSingleSlashes(url: string): string {
  return url.includes("//") ? url.replace(/^[^?]*/, (path) => path.replaceAll(/\/{2,}/g, "/")) : url;
}

/** Returns the error for an unmatched request: 401, 405, the API's access error, or 404, in that order. */
async function missing(
  request: FastifyRequest,
  forms: ErrorForms,
  routes: RouteTable,
  keeper: GateKeeper,
): Promise<unknown> {
  const path = pathOf(request.url);
  const owner = forms.of(path);
  if (owner?.loginFirst === true && keeper.lacksLogin(request)) return new AppError("unauthenticated", {});
  const allowed = routes.methodsOf(path);
  if (allowed.length > 0) return new AppError("method_not_allowed", { allowed });
  const what = withSingleSlashes(pathOf(request.originalUrl));
  const gate = owner?.unknown ?? null;
  try {
    if (gate !== null) await keeper.admit(request, gate);
  } catch (error) {
    return error;
  }
  return new AppError("not_found", { what });
}

function registerGate(app: FastifyInstance, keeper: GateKeeper): void {
  app.addHook("onRequest", (request, _reply, done) => {
    if (request.originalUrl.length > HTTP_URL_BYTES_MAX) {
      return done(new AppError("too_large", { what: "the URL", limit_bytes: HTTP_URL_BYTES_MAX }));
    }
    const { gate } = request.routeOptions.config;
    if (gate === undefined) return done(); // Left to the not-found handler.
    const admitted = keeper.admit(request, gate);
    if (admitted === undefined) return done();
    return admitted;
  });
}

/** Forbids caching, framing, MIME sniffing and scripts. HTML routes override these headers. */
const SECURITY_HEADERS = {
  "cache-control": "no-store",
  "content-security-policy": "default-src 'none'; frame-ancestors 'none'",
  "referrer-policy": "no-referrer",
  "x-content-type-options": "nosniff",
} as const;

function registerHeaders(app: FastifyInstance): void {
  app.addHook("onRequest", (request, reply, done) => {
    reply.headers(SECURITY_HEADERS);
    reply.header("x-request-id", request.id);
    done();
  });
}

const REQUEST_ID = /^[\x21-\x7e]{1,128}$/;

/** Returns the client's X-Request-Id if it is safe for headers and logs, otherwise a new id. */
function requestId(request: Pick<IncomingMessage, "headers">): string {
  const given = request.headers["x-request-id"];
  return typeof given === "string" && REQUEST_ID.test(given) ? given : randomUUID();
}
