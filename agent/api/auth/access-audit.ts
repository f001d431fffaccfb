import type { FastifyRequest } from "fastify";

import { parseBasic } from "./basic-auth-header.ts";
import { callerOf, sourceOf } from "./caller-network-origin.ts";
import { describeRequest } from "#agent/api/http/audit-context.ts";
import { AUDIT_WINDOW_MS, recordEvent, type AuditDeps } from "#agent/telemetry/audit/record-event.ts";
import { RefusedLogins } from "#agent/telemetry/audit/refused-logins.ts";
import { findUserByName } from "#shared/registry/queries/users.ts";
import type { AuditEvent } from "#shared/registry/records/audit.ts";

declare module "fastify" {
  interface FastifyInstance {
    accessAudit: AccessAudit;
  }
  interface FastifyRequest {
    /** User name from credentials in the request body; empty for a token, null if neither was checked. */
    claimedUser: string | null;
  }
}

/** Maximum number of secret reads tracked to deduplicate audit entries. */
const READS_MAX = 4096;

/** Writes audit entries for requests that do not modify the registry. */
export class AccessAudit implements Disposable {
  readonly #deps: AuditDeps;
  readonly #refusedLogins: RefusedLogins;
  /** When each read of a secret was last audited, on the monotonic clock, oldest first. */
  readonly #reads = new Map<string, number>();

  constructor(deps: AuditDeps) {
    this.#deps = deps;
    this.#refusedLogins = new RefusedLogins(deps, { api: "http" });
  }

  record(request: FastifyRequest, action: AuditEvent, ...objects: string[]): void {
    const from = `from/${sourceOf(callerOf(request))}`;
    recordEvent(this.#deps, {
      action,
      by: request.principal?.name ?? "-",
      via: describeRequest(request),
      objects: [...objects, from],
    });
  }

  /** Audits a read of a secret, once per caller, path and window, since monitoring and the dashboard poll. */
  secretRead(request: FastifyRequest): void {
    const key = JSON.stringify([
      request.principal?.name,
      sourceOf(callerOf(request)),
      describeRequest(request),
    ]);
    const nowMs = this.#deps.clock.monotonicMs();
    if (nowMs - (this.#reads.get(key) ?? -Infinity) < AUDIT_WINDOW_MS) return;
    this.#reads.delete(key);
    this.#reads.set(key, nowMs);
    const [oldest] = this.#reads.keys();
    if (this.#reads.size > READS_MAX && oldest !== undefined) this.#reads.delete(oldest);
    this.record(request, "secret.read");
  }

  /** Audits a failed login. Ignores requests without credentials: many clients wait for the challenge first. */
  loginRefused(request: FastifyRequest): void {
    const name = request.claimedUser ?? parseBasic(request.headers.authorization ?? "")?.username;
    if (name === undefined) return;
    this.#refusedLogins.add(
      sourceOf(callerOf(request)),
      findUserByName(this.#deps.registry.state.users, name)?.name,
    );
  }

  [Symbol.dispose](): void {
    this.#refusedLogins[Symbol.dispose]();
  }
}
