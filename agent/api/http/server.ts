import { randomUUID } from "node:crypto";
import type { IncomingMessage } from "node:http";

import Fastify, { type FastifyInstance, type FastifyRequest, LogController } from "fastify";

import type { AccessAudit } from "#agent/api/auth/access-audit.ts";
import { registerJsonBodies, type BodyBudget } from "./body-parser.ts";
import { registerBootstrapLongPoll, type BootstrapWaiters } from "#agent/api/bootstrap-long-poll.ts";
import { registerDryRuns, withoutDryRun } from "./dry-run.ts";
import type { AccessControl } from "./access-control.ts";
import { registerDisconnectTracking } from "./client-disconnect.ts";
import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import { registerRequestMetrics } from "./request-metrics.ts";
import { toUnknownPathError } from "#agent/api/native/errors.ts";
import type { NativeDeps } from "#agent/api/native/native-deps.ts";
import { registerReads, type ReadCoordinator } from "#agent/api/read-consistency.ts";
import { pathOf, registerRequestLog, RequestLog } from "./request-log.ts";
import { collectRoutes, type RouteTable } from "./route-table.ts";
import { registerCatchUpBeforeRefusal } from "./stale-refusals.ts";
import { routedUrl } from "./openstack-routing.ts";
import { registerValidation } from "./request-schema-validation.ts";
import { isPageNavigation } from "./browser-requests.ts";
import { ErrorFormats, sendError, type ErrorFormatter } from "./error-responses.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { HTTP_BODY_BYTES_MAX, HTTP_URL_BYTES_MAX } from "#shared/lib/limits.ts";

declare module "fastify" {
  interface FastifyInstance {
    /**
     * Creates what routes keep between requests, such as a cache or a subscription. The API disposes of `resources`
     * when it closes. Tests reuse a server, and call `create` again for each cluster.
     */
    routeState: <T extends object>(create: (resources: AsyncDisposableStack) => T) => T;
  }
}

export interface SharedServerDeps
  extends BodyBudget, Pick<NativeDeps, "queries" | "registry" | "clock" | "log" | "metrics"> {
  readonly routeState: FastifyInstance["routeState"];
  readonly accessAudit: AccessAudit;
  readonly accessControl: AccessControl;
  readonly history: IndexStamps;
  readonly reads: ReadCoordinator;
  readonly bootstrapWaits: BootstrapWaiters;
}

const PARAM_CHARS_MAX = 1024;

/** Creates a server with all common hooks and no routes. `owns` selects the paths dispatched to it. */
export function createServer(common: SharedServerDeps, owns: (path: string) => boolean): FastifyInstance {
  const { accessControl, log } = common;
  const formats = new ErrorFormats();
  const formatterOf = (request: FastifyRequest): ErrorFormatter =>
    formats.of(pathOf(request.url))?.toWire ?? toUnknownPathError;
  const app = Fastify({
    loggerInstance: new RequestLog(() => log),
    logController: new LogController({ disableRequestLogging: true, requestIdLogLabel: "request" }),
    genReqId: requestId,
    bodyLimit: HTTP_BODY_BYTES_MAX,
    return503OnClosing: false,
    exposeHeadRoutes: false, // HEAD is added in agent/api/http/route-table.ts.
    rewriteUrl: urlOf,
    routerOptions: { ignoreTrailingSlash: true, maxParamLength: PARAM_CHARS_MAX },
    // Malformed URLs bypass all routes and hooks.
    frameworkErrors: (error, request, reply) => void sendError(request, reply, formatterOf(request), error),
  }) as unknown as FastifyInstance; // The cast hides the concrete logger type.
  app.decorate("errorForms", formats);
  app.decorate("routeState", common.routeState);
  app.decorate("history", common.history);
  app.decorate("accessControl", accessControl);
  app.decorate("accessAudit", common.accessAudit);
  app.decorateRequest("claimedUser", null);
  app.decorateRequest("principal", null);
  const routes = collectRoutes(app, owns);

  registerDisconnectTracking(app);
  registerValidation(app);
  registerJsonBodies(app, common);
  registerHeaders(app);
  registerGate(app, accessControl);
  registerDryRuns(app);
  registerCatchUpBeforeRefusal(app, common);
  registerBootstrapLongPoll(app, common);
  registerReads(app, common);
  registerRequestLog(app, common);
  registerRequestMetrics(app, common.metrics);

  app.setErrorHandler((error, request, reply) => sendError(request, reply, formatterOf(request), error));
  app.setNotFoundHandler(async (request, reply) => {
    const error = await unmatchedRouteError(request, formats, routes, accessControl);
    return sendError(request, reply, formatterOf(request), error);
  });
  return app;
}

const ROOT = /^\/(?:\?|$)/;

/** Returns the URL used for routing. `/` is the dashboard for browsers and Ganeti's root for other clients. */
export function urlOf({ url = "/", headers }: Pick<IncomingMessage, "url" | "headers">): string {
  if (ROOT.test(url) && isPageNavigation(headers)) return "/muster/v1/dashboard";
  return routedUrl({ url: withSingleSlashes(withoutDryRun(url)), headers });
}

/** A client's base URL with a trailing slash produces paths such as `//v1/bootstrap`. */
function withSingleSlashes(url: string): string {
  return url.includes("//") ? url.replace(/^[^?]*/, (path) => path.replaceAll(/\/{2,}/g, "/")) : url;
}

/** Returns the error for an unmatched request: 401, 405, the API's access error, or 404, in that order. */
async function unmatchedRouteError(
  request: FastifyRequest,
  formats: ErrorFormats,
  routes: RouteTable,
  accessControl: AccessControl,
): Promise<unknown> {
  const path = pathOf(request.url);
  const owner = formats.of(path);
  if (owner?.loginFirst === true && accessControl.lacksLogin(request))
    return new AppError("unauthenticated", {});
  const allowed = routes.methodsOf(path);
  if (allowed.length > 0) return new AppError("method_not_allowed", { allowed });
  const what = withSingleSlashes(pathOf(request.originalUrl));
  const gate = owner?.unknown ?? null;
  try {
    if (gate !== null) await accessControl.admit(request, gate);
  } catch (error) {
    return error;
  }
  return new AppError("not_found", { what });
}

function registerGate(app: FastifyInstance, accessControl: AccessControl): void {
  app.addHook("onRequest", (request, _reply, done) => {
    if (request.originalUrl.length > HTTP_URL_BYTES_MAX) {
      return done(new AppError("too_large", { what: "the URL", limit_bytes: HTTP_URL_BYTES_MAX }));
    }
    const { gate } = request.routeOptions.config;
    if (gate === undefined) return done(); // Unmatched requests go to the not-found handler.
    const admitted = accessControl.admit(request, gate);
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
