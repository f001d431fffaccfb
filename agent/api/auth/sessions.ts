import { hash, randomBytes } from "node:crypto";
import type { IncomingHttpHeaders } from "node:http";

import type { Verifier } from "#agent/api/auth/verifier.ts";
import type { Principal } from "#agent/api/ports.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SESSIONS_MAX } from "#shared/lib/limits.ts";
import type { Login } from "#shared/registry/records/user.ts";

/** A request with this header is judged by its session alone. */
export const SESSION_HEADER = "x-muster-session";

/** How long a session lasts. Milliseconds. */
const SESSION_MS = 12 * 3_600_000;

interface Session {
  readonly user: string;
  readonly login: Login;
  /** Monotonic. */
  readonly untilMs: number;
}

/**
 * Logins of browsers. They are in this agent's memory and not in the registry, so that one can log in while the cluster has no majority.
 *
 * A session has two secrets, and neither is of use alone. No script can read the cookie; but browsers send it to all ports of a host,
 * whoever asks. The token is sent only by a page of this very origin.
 */
export class Sessions {
  readonly #clock: Clock;
  readonly #verifier: Pick<Verifier, "stillGood">;
  readonly #cookie: string;
  /** By the hash of both secrets, so that the time of a look-up tells nothing of them. The oldest first. */
  readonly #open = new Map<string, Session>();

  /** @param options.agent tells this agent's cookie from those of agents at other ports of its host */
  constructor(
    deps: { readonly clock: Clock; readonly verifier: Pick<Verifier, "stillGood"> },
    options: { readonly agent: string },
  ) {
    this.#clock = deps.clock;
    this.#verifier = deps.verifier;
    this.#cookie = `__Host-muster-${options.agent.slice(-8)}`;
  }

  /** For somebody whose password was right. `cookie`: for the header Set-Cookie. */
  open({ name: user, login }: Principal): { cookie: string; token: string; expiresAt: number } {
    if (login === undefined) throw new AppError("unauthenticated", {});
    const nowMs = this.#clock.monotonicMs();
    for (const [id, { untilMs }] of this.#open) if (untilMs <= nowMs) this.#open.delete(id);
    const own = [...this.#open].filter(([, one]) => one.user === user);
    for (const [id] of own.slice(0, 1 - SESSIONS_MAX)) this.#open.delete(id);
    const [secret, token] = [drawn(), drawn()];
    this.#open.set(idOf(secret, token), { user, login, untilMs: nowMs + SESSION_MS });
    return { cookie: this.#setCookie(secret, SESSION_MS), token, expiresAt: this.#clock.now() + SESSION_MS };
  }

  /** Whose session a request has. Throws unauthenticated. */
  check({ cookie = "", [SESSION_HEADER]: token }: IncomingHttpHeaders): Principal {
    const own = cookie.split(/; */).find((pair) => pair.startsWith(`${this.#cookie}=`)) ?? "";
    return this.stillGood(idOf(own.slice(this.#cookie.length + 1), String(token)));
  }

  /** Throws unauthenticated once it has ended, or its user is deleted or has another password. */
  stillGood(id: string): Principal {
    const session = this.#open.get(id);
    if (session === undefined || session.untilMs <= this.#clock.monotonicMs())
      throw new AppError("unauthenticated", {});
    return { ...this.#verifier.stillGood(session.user, session.login), session: id };
  }

  /** Answers with the header Set-Cookie that makes a browser forget it. */
  end({ session = "" }: Principal): string {
    this.#open.delete(session);
    return this.#setCookie("", 0);
  }

  #setCookie(secret: string, ms: number): string {
    return `${this.#cookie}=${secret}; Max-Age=${ms / 1000}; Path=/; Secure; HttpOnly; SameSite=Strict`;
  }
}

function drawn(): string {
  return randomBytes(32).toString("base64url");
}

function idOf(secret: string, token: string): string {
  return hash("sha256", JSON.stringify([secret, token]), "base64url");
}
