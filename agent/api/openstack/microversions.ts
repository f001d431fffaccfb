import type { FastifyInstance } from "fastify";

import { AppError } from "#shared/errors/app-error.ts";

/** An OpenStack API microversion. Features are added by minor number; each request selects a version. */
export interface Microversion {
  readonly major: number;
  readonly minor: number;
}

/** An emulated OpenStack service. */
export interface Service {
  /** The service's name in the OpenStack-API-Version header. */
  readonly name: "volume" | "clustering";
  /** Catalog service types that some clients send instead of the name. */
  readonly aliases?: readonly string[];
  /** The lowest supported microversion, and the default for requests that specify none. */
  readonly min: Microversion;
  readonly max: Microversion;
}

declare module "fastify" {
  interface FastifyRequest {
    /** The negotiated microversion; null before negotiation and outside the OpenStack APIs. */
    microversion: Microversion | null;
  }
}

/** Why a microversion was rejected. `not_named`: the version header lists only other services. */
type Reason = "malformed" | "unsupported" | "not_named";

/** A rejected microversion. Each OpenStack service words the error differently. */
export class MicroversionError extends AppError<"bad_request"> {
  readonly reason: Reason;
  readonly requested: string;

  constructor(reason: Reason, requested: string) {
    super("bad_request", { field: HEADER, rule: "must specify a supported API version" });
    this.reason = reason;
    this.requested = requested;
  }
}

const HEADER = "OpenStack-API-Version";
const NUMBER = /^([1-9]\d{0,8})\.(0|[1-9]\d{0,8})$/;

export function versionText({ major, minor }: Microversion): string {
  return `${major}.${minor}`;
}

export function isAtLeast(version: Microversion, since: Microversion): boolean {
  return version.major > since.major || (version.major === since.major && version.minor >= since.minor);
}

/**
 * Extracts a service's version from the header: `3.7` from `compute 2.1, volume 3.7`. Null without a header. Throws
 * `MicroversionError` if it lists only other services.
 */
function requestedVersionText(header: string | undefined, { name, aliases = [] }: Service): string | null {
  if (header === undefined) return null;
  const names = new Set([name, ...aliases]);
  for (const part of header.split(",")) {
    const [service, ...version] = part.trim().split(/\s+/);
    if (names.has(service?.toLowerCase() ?? "")) return version.join(" ");
  }
  throw new MicroversionError("not_named", header);
}

/** Parses the requested version without a range check. Throws `MicroversionError` if it is malformed. */
function readVersion(header: string | undefined, service: Service): Microversion {
  const requested = requestedVersionText(header, service);
  if (requested === null) return service.min;
  if (requested.toLowerCase() === "latest") return service.max;
  const [, major, minor] = NUMBER.exec(requested) ?? [];
  if (major === undefined || minor === undefined) throw new MicroversionError("malformed", requested);
  return { major: Number(major), minor: Number(minor) };
}

function isSupported(version: Microversion, { min, max }: Service): boolean {
  return isAtLeast(version, min) && isAtLeast(max, version);
}

/** Negotiates the microversion for all routes of this plugin and rejects unsupported ones. */
export function negotiateVersions(app: FastifyInstance, service: Service): void {
  app.addHook("onRequest", (request, _reply, done) => {
    const version = readVersion(headerOf(request.headers), service);
    // An unsupported minor version is still echoed in the error response's header.
    if (version.major === service.max.major) request.microversion = version;
    if (!isSupported(version, service)) throw new MicroversionError("unsupported", versionText(version));
    done();
  });
}

/** Adds the microversion and request id (also logged) that OpenStack clients expect, even on errors. */
export function addOpenStackHeaders(
  app: FastifyInstance,
  service: Service,
  idHeaders: readonly string[],
): void {
  app.decorateRequest("microversion", null);
  app.addHook("onSend", (request, reply, _payload, done) => {
    const id = request.id.startsWith("req-") ? request.id : `req-${request.id}`;
    for (const name of idHeaders) reply.header(name, id);
    if (request.microversion !== null) {
      reply.header(HEADER, `${service.name} ${versionText(request.microversion)}`);
      reply.header("vary", HEADER);
    }
    done();
  });
}

function headerOf(
  headers: Readonly<Record<string, string | readonly string[] | undefined>>,
): string | undefined {
  return headers[HEADER.toLowerCase()]?.toString();
}
