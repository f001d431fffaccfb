import { hash, randomBytes } from "node:crypto";

import type { Principal } from "#agent/api/ports.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type {
  Credentials,
  FileUser,
  FileUsers,
  Guesser,
  GuessLimit,
  Passwords,
} from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { LOGIN_PLACES_MAX, VERIFIED_CREDENTIALS_MAX } from "#shared/lib/limits.ts";
import { userCalled } from "#shared/registry/queries/users.ts";
import { holds, loginOf } from "#shared/registry/rights.ts";
import type { Login as UserLogin, User } from "#shared/registry/records/user.ts";

/** How long a verified password is accepted without hashing it again. */
const VERIFIED_MS = 5 * 60_000;

/** Failed logins allowed per address before throttling starts, to tolerate typos. */
const FREE_PER_SOURCE = 10;
/** Higher than the per-address limit, so that an attack from a few addresses does not throttle the user at once. */
const FREE_PER_USER = 30;

export interface Origin {
  /** Client address key; see `sourceOf`. */
  readonly source: string;
  readonly connection: object;
  /** The Authorization header that carried the credentials. */
  readonly header: string;
}

interface Deps {
  readonly clock: Clock;
  readonly passwords: Passwords;
  readonly guesses: GuessLimit;
  /** Returns the current users. Records are replaced, never mutated. */
  readonly users: () => ReadonlyMap<string, User>;
  /** Resolves once `users` has every write committed before the call, or catching up has failed. */
  readonly catchUp: () => Promise<void>;
}

/** A successful password check, shared by the cache and the connections that use it. */
interface Belief {
  /** Expiry time on the monotonic clock. */
  untilMs: number;
}

/** The login that a connection used last. */
interface Login {
  readonly header: string;
  readonly user: User;
  readonly principal: Principal;
  readonly belief: Belief;
}

/**
 * Verifies credentials against the registry's users. Each user and password is hashed once per `CACHE_TTL_MS`;
 * concurrent requests with the same credentials share that hash.
 *
 * Invariant: a changed or deleted user is rejected as soon as the registry applies the change, because the cache key
 * includes the stored password verifier and a connection's login is tied to one user record. An unknown user takes as
 * long as a wrong password. A repeated wrong password, as from an outdated script, is rejected without hashing and
 * counts only once towards throttling.
 */
export class Verifier {
  readonly #deps: Deps;
  readonly #secret = randomBytes(32).toString("hex");
  /** Verified credentials by cache key, oldest first. */
  readonly #verified = new Map<string, Belief>();
  /** Rejected credentials, oldest first. Keyed per source, so timing does not reveal what other clients tried. */
  readonly #wrong = new Set<string>();
  /** The latest login of each open connection. */
  readonly #logins = new WeakMap<object, Login>();
  /** Throttle keys of the user and address pairs that have logged in, least recent first. */
  readonly #places = new Set<string>();
  /** In-flight password checks by source and key. Each resolves to the user, or null on failure. */
  readonly #attempts = new Map<string, Promise<User | null>>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Returns the connection's previous principal if the header and user record are unchanged and the cache entry is
   * live. Avoids parsing and hashing. On null, call `check`.
   */
  recall(connection: object, header: string): Principal | null {
    const login = this.#logins.get(connection);
    if (login === undefined || !isSame(login.header, header)) return null;
    const { user, principal, belief } = login;
    if (this.#deps.users().get(user.name) !== user) return null;
    return this.#deps.clock.monotonicMs() < belief.untilMs ? principal : null;
  }

  /** Returns the current principal of an earlier login. Throws `unauthenticated` if it is no longer valid. */
  stillGood(name: string, login: UserLogin): Principal {
    const user = this.#deps.users().get(name);
    if (user === undefined || !holds(login, user)) throw new AppError("unauthenticated", {});
    return principalOf(user);
  }

  /**
   * Authenticates credentials, synchronously on a cache hit. Throws or rejects with `unauthenticated`,
   * `too_many_attempts` or `overloaded`.
   */
  check(credentials: Credentials, from: Origin): Principal | Promise<Principal> {
    const { users, guesses } = this.#deps;
    const user = userCalled(users(), credentials.username);
    const key = this.#keyOf(credentials, user);
    const belief = this.#beliefIn(key);
    // While the user is throttled, a fast response would show an attacker that the password is correct.
    const isGuessedAt = (): boolean => guesses.slows(this.#guesserOf(credentials, user, from));
    if (user !== null && belief !== null && !isGuessedAt()) return this.#logIn(user, belief, from);
    return this.#checkSlowly(credentials, user, from);
  }

  /** Like `check`, but a users file on this host takes precedence over the registry. */
  async checkBeside(file: FileUsers, credentials: Credentials, from: Origin): Promise<Principal> {
    const found = await file.find(credentials);
    if (found === null) return this.check(credentials, from);
    const { guesses } = this.#deps;
    const guesser = this.#guesserOf(credentials, null, from);
    // While the user is throttled, a fast response would reveal that the password is correct.
    if (guesses.slows(guesser))
      await guesses.judge(
        [guesserAt(from.source), guesser],
        async () => found,
        () => false,
      );
    this.#rememberPlace(found.name, from);
    return fromFile(found);
  }

  /**
   * Returns the key under which this user's failed logins count. Each address the user has logged in from counts
   * separately, so a distributed attack does not throttle the real user (OWASP, "Slow Down Online Guessing Attacks with
   * Device Cookies", with the address as the cookie).
   */
  #guesserOf({ username }: Credentials, user: User | null, { source }: Origin): Guesser {
    const name = user?.name ?? username;
    const place = placeOf(name, source);
    return { name: this.#places.has(place) ? place : `user ${name}`, free: FREE_PER_USER };
  }

  #rememberPlace(name: string, { source }: Origin): void {
    const place = placeOf(name, source);
    this.#places.delete(place);
    this.#places.add(place);
    const [oldest] = this.#places;
    if (this.#places.size > LOGIN_PLACES_MAX && oldest !== undefined) this.#places.delete(oldest);
  }

  #logIn(user: User, belief: Belief, from: Origin): Principal {
    const { connection, header } = from;
    this.#rememberPlace(user.name, from);
    const principal = principalOf(user);
    this.#logins.set(connection, { header, user, principal, belief });
    return principal;
  }

  async #checkSlowly(credentials: Credentials, user: User | null, from: Origin): Promise<Principal> {
    const attempt = from.source + this.#keyOf(credentials, user);
    if (this.#wrong.has(attempt)) {
      const newest = await this.#newest(credentials.username);
      if (newest === user) throw new AppError("unauthenticated", {});
      return this.#checkSlowly(credentials, newest, from);
    }
    let judging = this.#attempts.get(attempt);
    if (judging === undefined) {
      const check = (): Promise<User | null> => this.#judge(credentials, user, from.source);
      judging = this.#deps.guesses
        .judge([guesserAt(from.source), this.#guesserOf(credentials, user, from)], check, isNobody)
        .finally(() => this.#attempts.delete(attempt));
      this.#attempts.set(attempt, judging);
    }
    const right = await judging;
    if (right === null) {
      this.#disbelieve(attempt);
      throw new AppError("unauthenticated", {});
    }
    // The user may have been changed or deleted during the hash.
    const principal = this.stillGood(right.name, loginOf(right));
    const belief = this.#beliefIn(this.#keyOf(credentials, right));
    const current = this.#deps.users().get(right.name);
    return belief === null || current === undefined ? principal : this.#logIn(current, belief, from);
  }

  /** Verifies a password, retrying against the latest user record in case this agent's registry lags. */
  async #judge(credentials: Credentials, user: User | null, source: string): Promise<User | null> {
    if (await this.#isRight(credentials, user, source)) return user;
    const newest = await this.#newest(credentials.username);
    if (newest === null || (user !== null && holds(loginOf(user), newest))) return null;
    return (await this.#isRight(credentials, newest, source)) ? newest : null;
  }

  async #newest(name: string): Promise<User | null> {
    await this.#deps.catchUp();
    return userCalled(this.#deps.users(), name);
  }

  async #isRight(credentials: Credentials, user: User | null, source: string): Promise<boolean> {
    const key = this.#keyOf(credentials, user);
    // Another request may have verified these credentials while this one was queued.
    if (this.#beliefIn(key) !== null) return true;
    const right = await this.#deps.passwords.verify(credentials.password, user?.verifier ?? null, source);
    if (!right || user === null) return false;
    this.#believe(key);
    return true;
  }

  #beliefIn(key: string): Belief | null {
    const belief = this.#verified.get(key);
    if (belief === undefined) return null;
    if (this.#deps.clock.monotonicMs() < belief.untilMs) return belief;
    this.#forget(key);
    return null;
  }

  #believe(key: string): void {
    this.#forget(key);
    this.#verified.set(key, { untilMs: this.#deps.clock.monotonicMs() + VERIFIED_MS });
    if (this.#verified.size <= VERIFIED_CREDENTIALS_MAX) return;
    for (const oldest of this.#verified.keys()) {
      this.#forget(oldest);
      return;
    }
  }

  #disbelieve(key: string): void {
    this.#wrong.add(key);
    const [oldest] = this.#wrong;
    if (this.#wrong.size > VERIFIED_CREDENTIALS_MAX && oldest !== undefined) this.#wrong.delete(oldest);
  }

  /** Removes a cache entry and invalidates it for the connections that hold it. */
  #forget(key: string): void {
    const belief = this.#verified.get(key);
    if (belief !== undefined) belief.untilMs = -Infinity;
    this.#verified.delete(key);
  }

  /**
   * Derives the cache key. The password cannot be recovered from it: the prefix is a random secret, and neither secret
   * nor keys leave this object. A plain hash therefore suffices; an HMAC would only prevent length extension of leaked
   * keys, at four times the cost.
   */
  #keyOf({ username, password }: Credentials, user: User | null): string {
    const { salt = "", stored_key = "" } = user?.verifier ?? {};
    return hash("sha256", this.#secret + JSON.stringify([username, password, salt, stored_key]), "base64");
  }
}

/** Returns the throttle key shared by all logins from one address. */
export function guesserAt(source: string): Guesser {
  return { name: `address ${source}`, free: FREE_PER_SOURCE };
}

function placeOf(name: string, source: string): string {
  return `user ${name} at ${source}`;
}

function isNobody(found: User | null): boolean {
  return found === null;
}

function fromFile({ name, may }: FileUser): Principal {
  const role = may === "write" ? "admin" : "viewer";
  return { name, role, hostOnly: true, ...(may === "look" ? { looksOnly: true } : {}) };
}

function principalOf(user: User): Principal {
  return { name: user.name, role: user.role, login: loginOf(user) };
}

/** Compares equal-length strings in constant time, since clients behind a proxy may share a connection. */
function isSame(a: string, b: string): boolean {
  if (a.length !== b.length) return false;
  let difference = 0;
  for (let i = 0; i < a.length; i += 1) difference |= a.charCodeAt(i) ^ b.charCodeAt(i);
  return difference === 0;
}
