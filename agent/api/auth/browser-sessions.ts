import { hash, randomBytes } from "node:crypto";
import type { IncomingHttpHeaders } from "node:http";

import type { PasswordVerifier } from "./password-verifier.ts";
import type { Principal } from "#agent/api/ports.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SESSIONS_MAX } from "#shared/lib/limits.ts";
import type { Login } from "#shared/registry/records/user.ts";

/** A request with this header is authenticated only by its session. */
export const SESSION_HEADER = "x-muster-session";

const SESSION_TTL_MS = 12 * 3_600_000;

interface Session {
  readonly user: string;
  readonly login: Login;
  /** When the browser session expires, on the monotonic clock. */
  readonly untilMs: number;
}

/**
 * Browser sessions. Held in memory, not in the registry, so that login works without quorum.
 *
 * A session requires two secrets. Scripts cannot read the cookie, but browsers send it to every port of a host,
 * whichever page made the request. The token is sent only by same-origin pages.
 */
export class Sessions {
  readonly #clock: Clock;
  readonly #verifier: Pick<PasswordVerifier, "revalidate">;
  readonly #cookieName: string;
  /** Sessions, oldest first. Keyed by a hash of both secrets so that lookup timing leaks neither. */
  readonly #sessions = new Map<string, Session>();

  /** @param options.agent Makes the cookie name unique among agents on different ports of one host. */
  constructor(
    deps: { readonly clock: Clock; readonly verifier: Pick<PasswordVerifier, "revalidate"> },
    options: { readonly agent: string },
  ) {
    this.#clock = deps.clock;
    this.#verifier = deps.verifier;
    this.#cookieName = `__Host-muster-${options.agent.slice(-8)}`;
  }

  /** Opens a session for a password-authenticated user. `cookie` is the Set-Cookie value. */
  open({ name: user, login }: Principal): { cookie: string; token: string; expiresAt: number } {
    if (login === undefined) throw new AppError("unauthenticated", {});
    const nowMs = this.#clock.monotonicMs();
    for (const [id, { untilMs }] of this.#sessions) if (untilMs <= nowMs) this.#sessions.delete(id);
    const own = [...this.#sessions].filter(([, one]) => one.user === user);
    for (const [id] of own.slice(0, 1 - SESSIONS_MAX)) this.#sessions.delete(id);
    const [secret, token] = [randomSecret(), randomSecret()];
    this.#sessions.set(idOf(secret, token), { user, login, untilMs: nowMs + SESSION_TTL_MS });
    return {
      cookie: this.#setCookie(secret, SESSION_TTL_MS),
      token,
      expiresAt: this.#clock.now() + SESSION_TTL_MS,
    };
  }

  /** Returns the user of the request's session. Throws `unauthenticated`. */
  check({ cookie = "", [SESSION_HEADER]: token }: IncomingHttpHeaders): Principal {
    const own = cookie.split(/; */).find((pair) => pair.startsWith(`${this.#cookieName}=`)) ?? "";
    return this.revalidate(idOf(own.slice(this.#cookieName.length + 1), String(token)));
  }

  /** Rechecks a session. Throws `unauthenticated` if it ended, or its user was deleted or changed password. */
  revalidate(id: string): Principal {
    const session = this.#sessions.get(id);
    if (session === undefined || session.untilMs <= this.#clock.monotonicMs())
      throw new AppError("unauthenticated", {});
    return { ...this.#verifier.revalidate(session.user, session.login), session: id };
  }

  /** Ends the session and returns the Set-Cookie value that clears its cookie. */
  end({ session = "" }: Principal): string {
    this.#sessions.delete(session);
    return this.#setCookie("", 0);
  }

  #setCookie(secret: string, ms: number): string {
    return `${this.#cookieName}=${secret}; Max-Age=${ms / 1000}; Path=/; Secure; HttpOnly; SameSite=Strict`;
  }
}

function randomSecret(): string {
  return randomBytes(32).toString("base64url");
}

function idOf(secret: string, token: string): string {
  return hash("sha256", JSON.stringify([secret, token]), "base64url");
}
